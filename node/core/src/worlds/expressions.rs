//! A simulated world for the expressions with which operators search actors.
//!
//! **Problem.** A wrong result hides an actor from its operator, and a wrong estimate of the cost blocks a thread.
//!
//! **Design.** The world draws a state, and builds expressions from parts whose result, mistake or cost it knows.
//!
//! **Deliberately absent.** The disk and the pages of a search. A drill of the simulator tests them.

use gritmesh_actor::codec;
use gritmesh_runtime::{ActorAddress, Rng, Seed};
use gritmesh_testkit::{Checked, pick, require};
use serde_json::{Value as Json, json};

use crate::expression::{Expression, ExpressionError};

/// The longest expression, the largest state and the highest cost that a node accepts.
const TEXT_BYTES: usize = 1_000;
const STATE_BYTES: usize = 256 * 1024;
const COST_BYTES: usize = 64 * 1024 * 1024;

/// Conditions that hold for the actor of this world. `#` stands for its total.
const FACTS: [&str; 16] = [
    "id == '7-a' && type == 'order' && version == 2",
    "state.total - 1 < # && state.debt + # == 0",
    "state.large > 9223372036854775807 && type(state.large) == uint",
    "type(state.total) == int && type(state.rate) == double && type(state.open) == bool",
    "type(state.lines) == list && type(state.by) == map && type(state.none) == null_type",
    "type(state.by.name) == string && type(bytes(id)) == bytes",
    "state.by.name.startsWith('a') && state['by']['name'].endsWith('n') && id.contains('-')",
    "size(state.lines) == 2 && state.lines[1].count + 1 == # + 1",
    "state.lines.exists(line, line.count == #) && !state.lines.all(line, line.count == #)",
    "state.lines.filter(line, line.count > 0).exists_one(line, line.count == #)",
    "state.lines.map(line, line.count) == [0, #]",
    "has(state.total) && !has(state.missing)",
    "state.?missing.orValue(#) == # && state.?total.hasValue()",
    "state.?missing.or(state.?total).value() == #",
    "int('#') == dyn(#) && string(#) == '#' && uint(#) == #u && double(#) > 0.5",
    "state.lines.exists(state, state.count == #)",
];

/// Conditions with a gap `_` in each kind of place. They hold if the gap is filled with the state.
const GAPS: [&str; 9] = [
    "_.open",
    "[1, _][1].open",
    "{'a': _}.a.open",
    "{_.by.name: true}.ann",
    "size(_) > 0",
    "_.size() > 0",
    "_.lines.exists(a, true)",
    "[].all(line, true) && _.open",
    "(false ? false : _.open)",
];

/// What a loop may run over, and what it may not because the expression makes it.
const READ: [&str; 5] = [
    "state.by",
    "state['lines']",
    "state.lines.filter(a, true)",
    "state.?lines.orValue([])",
    "dyn(state.lines)",
];
const MADE: [&str; 10] = [
    "[1, 2]",
    "{'a': 1}",
    "{'a': [1]}.a",
    "{'a': [1]}.?a.value()",
    "(state.lines + state.lines)",
    "(false ? state.lines : [1])",
    "state.lines.map(a, a)",
    "state.lines.map(a, true, id)",
    "state.lines.map(a, true, [a, a])",
    "[1].filter(a, true)",
];

/// Runs the world of one seed.
///
/// # Errors
/// If an expression has a wrong result, or is wrongly accepted, refused or skipped.
pub fn play(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    let total = 1 + i64::from(rng.next_u64() as u32);
    let order = json!({
        "total": total, "debt": -total, "large": u64::MAX, "rate": 0.5, "open": true, "none": null,
        "by": { "name": "ann" }, "lines": [{ "count": 0 }, { "count": total }],
    });
    let fact = pick(rng, &FACTS).replace('#', &total.to_string());
    let (text, expected) = match rng.below(4) {
        0 => (format!("!({fact})"), false),
        1 => (format!("{fact} && state.missing == 1"), false),
        _ => (fact, true),
    };
    expect(&text, &order, Some(expected))?;
    expect(&pick(rng, &GAPS).replace('_', "state"), &order, Some(true))?;
    check_mistake(rng)?;
    match rng.chance(0.3) {
        true => expect(&format!("{}.exists(b, true)", pick(rng, &READ)), &order, Some(true))?,
        false => refuse(&format!("{}.exists(b, true)", pick(rng, &MADE)), "that the expression makes")?,
    }
    check_edge(rng, &order)?;
    check_cost(rng)
}

fn evaluate(text: &str, state: Option<&[u8]>) -> Checked<Result<bool, String>> {
    let expression = Expression::parse(text).map_err(|error| format!("`{text}` is refused: {error}"))?;
    require(expression.text() == text, || format!("`{text}` becomes {expression:?}"))?;
    let address = ActorAddress::new("order", "7-a").expect("the address is valid");
    Ok(expression.matches(&address, state.map(|_| 2), state))
}

fn encoded(state: &Json) -> Vec<u8> {
    codec::encode(state).expect("a state can be encoded")
}

/// Checks whether an actor matches. `None` means that it must be skipped.
fn expect(text: &str, state: &Json, expected: Option<bool>) -> Checked {
    let state = encoded(state);
    let found = evaluate(text, Some(&state))?;
    require(found.as_ref().ok() == expected.as_ref(), || {
        format!("`{text}` gives {found:?} for a state of {} bytes, and not {expected:?}", state.len())
    })
}

fn refuse(text: &str, reason: &str) -> Checked {
    let parsed = Expression::parse(text).map_err(|error| error.to_string());
    let is_refused = parsed.as_ref().is_err_and(|error| error.contains(reason));
    require(is_refused, || format!("`{text}` is not refused with \"{reason}\": {parsed:?}"))
}

/// An unknown name is refused wherever it is, and the error says where it is.
fn check_mistake(rng: &mut Rng) -> Checked {
    let (before, line, column) =
        pick(rng, &[("", 1, 1), ("'é' == id && ", 1, 14), ("true &&\n'é' == id &&\n  ", 3, 3)]);
    let gap = if rng.chance(0.2) { "state.lines.all(a, _.open)" } else { pick(rng, &GAPS) };
    let column = column + gap.find('_').expect("each condition has a gap");
    let text = format!("{before}{}", gap.replace('_', "line"));
    refuse(&text, &format!("line {line}, column {column}: `line` is unknown"))
}

/// Checks one of the cases at the edges of what is allowed.
fn check_edge(rng: &mut Rng, order: &Json) -> Checked {
    let sum = |terms: usize| format!("1{} > 0", "+1".repeat(terms));
    let large = |bytes: usize| json!({ "text": "x".repeat(bytes) });
    match rng.below(12) {
        0 => {
            let longer = Expression::parse(&format!("{:1$}", "true", TEXT_BYTES + 1)).err();
            let expected = Some(ExpressionError::TooLong { bytes: TEXT_BYTES + 1 });
            require(longer == expected, || format!("an expression that is too long gets {longer:?}"))?;
            expect(&format!("{:1$}", "true", TEXT_BYTES), order, Some(true))
        }
        1 => refuse(&sum(40), "nested too deeply").and_then(|()| expect(&sum(25), order, Some(true))),
        2 => expect(&format!("{}true", "version == 2 && ".repeat(40)), order, Some(true)),
        3 => refuse("id.matches('a+')", "column 11: there is no function `matches`"),
        4 => refuse("Order{total: 1} == state", "there is no function `Order`"),
        5 => refuse("true &&\nstate.total >", "line 2, column 14: "),
        6 => expect("state.total", order, None),
        7 => expect("state.text != ''", &large(STATE_BYTES), None),
        8 => expect("state.text != ''", &large(STATE_BYTES - 20), Some(true)),
        9 => expect("id == '7-a'", &large(STATE_BYTES), Some(true)),
        10 => {
            let found = evaluate("state == null && version == null", None)?;
            require(found == Ok(true), || format!("an actor without a state gives {found:?}"))
        }
        _ => {
            // No MessagePack value begins with this byte.
            let found = evaluate("state == null", Some(&[0xc1]))?;
            require(found.is_err(), || format!("an unreadable state gives {found:?}"))
        }
    }
}

/// Draws loops in and beside each other, with this depth. Each loop ends at its first value.
fn loops(rng: &mut Rng, depth: u32) -> String {
    if depth == 0 {
        return "true".to_owned();
    }
    let beside = rng.below(u64::from(depth)) as u32;
    let mut parts = [format!("state.lines.exists(a, {})", loops(rng, depth - 1)), loops(rng, beside)];
    rng.shuffle(&mut parts);
    parts.join(" && ")
}

/// A state is skipped if the deepest loops could copy too much of it, and is evaluated otherwise.
fn check_cost(rng: &mut Rng) -> Checked {
    let (depth, most) = pick(rng, &[(1, 1_200), (2, 100), (3, 24)]);
    let literals = pick(rng, &[0, 0, 60]);
    let text = format!("{} && size([{}0]) > 0", loops(rng, depth), "0,".repeat(literals));
    let (line, line_values): (Json, usize) = match rng.below(3) {
        0 => (json!(1), 1),
        1 => (json!("x".repeat(150)), 1),
        _ => (json!({ "count": 1 }), 2),
    };
    let lines = 1 + rng.below(most) as usize;
    let (state, values) = (json!({ "lines": vec![line; lines] }), lines * line_values + 2);
    let copied = text.matches("state").count() * (encoded(&state).len() + 64 * values);
    let cost = (copied + 32 * text.len()) * values.pow(depth);
    if cost.abs_diff(COST_BYTES) < COST_BYTES / 10 {
        return Ok(());
    }
    expect(&text, &state, (cost < COST_BYTES).then_some(true))
}
