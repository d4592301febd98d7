//! In the end, every large object that a pin, a ref or an actor keeps can be read through every node. No read ever
//! denies such an object or returns wrong content, and no tenant can read the object of another tenant.

use super::found::Found;
use crate::history::{History, ObjectAnswer};

const CODE: &str = "objects_kept";

pub(crate) fn check(history: &History, found: Found<'_>) {
    for (number, object) in history.large_objects.iter().enumerate() {
        let must_exist = object.must_exist(history.has_bad_disk());
        for read in &object.reads {
            let is_own = read.tenant == object.tenant;
            let wrong = match &read.answer {
                ObjectAnswer::Right | ObjectAnswer::Wrong(_) if !is_own => {
                    format!("can be read by the tenant {}", read.tenant)
                }
                ObjectAnswer::Wrong(bytes) => format!("has a wrong content of {bytes} bytes"),
                ObjectAnswer::Failed(error) if is_own && must_exist => format!("is lost: {error}"),
                ObjectAnswer::Missing if is_own && must_exist => "is reported as missing".to_owned(),
                ObjectAnswer::Right | ObjectAnswer::Missing | ObjectAnswer::Failed(_) => continue,
            };
            let (tenant, id, through) = (object.tenant, object.id, read.through);
            found(CODE, read.at, format!("through {through}, object {number} of {tenant}, {id}, {wrong}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_store::{ObjectId, ObjectKind};

    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::{LargeObject, ObjectRead};
    use crate::world::NodeIndex;

    /// A history with one object of the tenant `a`. `tenant` has read the object, and got `answer`.
    fn story(tenant: &'static str, answer: ObjectAnswer) -> Story {
        let mut story = Story::new();
        story.history.large_objects.push(LargeObject {
            tenant: "a",
            id: ObjectId::of(ObjectKind::Blob, b"content"),
            kept_since: Some(at(1)),
            is_released: false,
            has_copies: true,
            reads: vec![ObjectRead { at: at(9), through: NodeIndex(2), tenant, answer }],
        });
        story
    }

    fn lost() -> ObjectAnswer {
        ObjectAnswer::Failed("no holder answers".to_owned())
    }

    #[test]
    fn what_is_intact_or_need_not_exist_is_clean() {
        story("a", ObjectAnswer::Right).is_clean(check);
        story("b", lost()).is_clean(check);
        story("b", ObjectAnswer::Missing).is_clean(check);
        let mut released = story("a", lost());
        released.history.large_objects[0].is_released = true;
        released.is_clean(check);
        let mut unknown = story("a", lost());
        unknown.history.large_objects[0].kept_since = None;
        unknown.is_clean(check);
        let mut only_copy = story("a", lost());
        only_copy.history.large_objects[0].has_copies = false;
        only_copy.history.disk_is_replaced = true;
        only_copy.is_clean(check);
    }

    #[test]
    fn a_lost_a_wrong_and_a_foreign_object_are_found() {
        story("a", lost()).is_broken(check, "is lost: no holder answers");
        story("a", ObjectAnswer::Missing).is_broken(check, "is reported as missing");
        let mut one_bad_disk = story("a", lost());
        one_bad_disk.history.bits_flip = true;
        one_bad_disk.is_broken(check, "through n2, object 0 of a");
        story("a", ObjectAnswer::Wrong(7)).is_broken(check, "has a wrong content of 7 bytes");
        story("b", ObjectAnswer::Right).is_broken(check, "can be read by the tenant b");
    }
}
