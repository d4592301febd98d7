//! Random changes of a type at any depth, with what they mean for the data.

use gritmesh_runtime::Rng;

use crate::call::codec::Shape;

/// Simple shapes. Each integer has the number of bits that its magnitude may need, and whether it may be negative.
const SIMPLE: [(Shape, Option<(u8, bool)>); 16] = [
    (Shape::U8, Some((8, false))),
    (Shape::U16, Some((16, false))),
    (Shape::U32, Some((32, false))),
    (Shape::U64, Some((64, false))),
    (Shape::U128, Some((128, false))),
    (Shape::I8, Some((7, true))),
    (Shape::I16, Some((15, true))),
    (Shape::I32, Some((31, true))),
    (Shape::I64, Some((63, true))),
    (Shape::I128, Some((127, true))),
    (Shape::F32, None),
    (Shape::F64, None),
    (Shape::Char, None),
    (Shape::Text, None),
    (Shape::Bool, None),
    (Shape::Bytes, None),
];

/// The type in one build, and what happens to its data in the other build.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) shape: Shape,
    pub(super) is_readable: bool,
    /// Whether the other build finds the data if it is a key.
    pub(super) is_found: bool,
    /// Whether the other build reads large integers as floats that are not exact.
    pub(super) is_rounded: bool,
    /// A field that the other build lacks.
    pub(super) extra: Option<Shape>,
}

impl Side {
    const fn new(shape: Shape, is_readable: bool, is_found: bool) -> Self {
        Self { shape, is_readable, is_found, is_rounded: false, extra: None }
    }

    /// Whether the other build deletes a field. It may know a field with aliases under another name.
    pub(super) fn loses_field(&self) -> bool {
        self.extra.as_ref().is_some_and(|field| !matches!(field, Shape::Aliased(_)))
    }
}

/// Draws the old and the new side of a change.
pub(super) fn draw(rng: &mut Rng, is_key: bool) -> [Side; 2] {
    let mut sides = draw_innermost(rng);
    rng.shuffle(&mut sides);
    nest(rng, sides.each_mut().map(|side| &mut side.shape), is_key);
    sides
}

/// Puts the old and the new shape into the same containers.
pub(super) fn nest(rng: &mut Rng, mut shapes: [&mut Shape; 2], is_key: bool) {
    for _ in 0..rng.below(3) {
        // A key cannot contain a map.
        let kind = rng.below(if is_key { 6 } else { 7 });
        for shape in &mut shapes {
            let inner = std::mem::take(&mut **shape);
            **shape = match kind {
                0 => Shape::Optional(inner.into()),
                1 => Shape::List(inner.into()),
                2 => Shape::Tuple(vec![Shape::Text, inner]),
                3 => Shape::Struct(with(Some(inner)).collect()),
                4 => Shape::Struct(with(Some(Shape::Required(inner.into()))).collect()),
                5 => Shape::Enum(with(Some(inner)).collect()),
                _ => Shape::Map(inner.into()),
            };
        }
    }
}

fn draw_innermost(rng: &mut Rng) -> [Side; 2] {
    let [one, other] = [(); 2].map(|()| SIMPLE[rng.below(SIMPLE.len() as u64) as usize].clone());
    let shape = one.0.clone();
    match rng.below(11) {
        0 => [Side::new(shape, true, true), Side::new(Shape::Any, true, true)],
        1 => [Side::new(shape.clone(), true, false), Side::new(Shape::Optional(shape.into()), false, false)],
        2 => [1, 2].map(|length| Side::new(Shape::Tuple(vec![shape.clone(); length]), false, false)),
        3 => [
            Side::new(Shape::Enum(with(None).collect()), true, true),
            Side::new(Shape::Enum(with(Some(shape)).collect()), false, false),
        ],
        kind @ 4..8 => {
            let field = match kind {
                4 => Shape::Required(shape.into()),
                5 => Shape::Aliased(shape.into()),
                6 => Shape::Aliased(Shape::Required(shape.into()).into()),
                _ => shape,
            };
            let wider = Side::new(Shape::Struct(with(Some(field.clone())).collect()), true, false);
            [
                Side::new(Shape::Struct(with(None).collect()), !field.is_required(), false),
                Side { extra: Some(field), ..wider },
            ]
        }
        _ => [(&one, &other), (&other, &one)].map(|(written, read)| {
            let fits = match (written, read) {
                ((_, Some(needed)), (_, Some(room))) => needed.0 <= room.0 && (room.1 || !needed.1),
                ((_, Some(needed)), (Shape::F32 | Shape::F64, _)) => needed.0 <= 64,
                ((Shape::F32, _), (Shape::F64, _)) | ((Shape::Char, _), (Shape::Text, _)) => true,
                _ => written == read,
            };
            let is_rounded = match (written.1, &read.0) {
                (Some((needed, _)), Shape::F32) => needed > 24,
                (Some((needed, _)), Shape::F64) => needed > 53,
                _ => false,
            };
            Side { is_rounded, ..Side::new(written.0.clone(), fits, written == read) }
        }),
    }
}

/// The fields or variants of a type: one that never changes, and perhaps a second one.
fn with(second: Option<Shape>) -> impl Iterator<Item = (String, Shape)> {
    ["first", "second"].map(str::to_owned).into_iter().zip([Shape::Text].into_iter().chain(second))
}
