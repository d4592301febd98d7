//! Delta debugging: finds the part of a set that a failure needs.

/// Returns a minimal subset that still fails: removing any one of its elements makes the failure disappear. `fails`
/// receives several subsets and returns the index of a subset that fails.
///
/// This is `ddmin` of A. Zeller and R. Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, IEEE
/// Transactions on Software Engineering 28 (2002). In addition, the empty set is tried first, because the failure
/// may not depend on the set at all.
pub(super) fn ddmin<T: Clone>(all: &[T], mut fails: impl FnMut(&[Vec<T>]) -> Option<usize>) -> Vec<T> {
    let mut needed = all.to_vec();
    if needed.is_empty() || fails(&[Vec::new()]).is_some() {
        return Vec::new();
    }
    let mut parts = 2;
    while needed.len() > 1 {
        let length = needed.len().div_ceil(parts);
        let subsets: Vec<Vec<T>> = needed.chunks(length).map(<[T]>::to_vec).collect();
        let without = |place: usize| {
            let others = subsets.iter().enumerate().filter(|(other, _)| *other != place);
            others.flat_map(|(_, subset)| subset.iter().cloned()).collect::<Vec<T>>()
        };
        if let Some(place) = fails(&subsets) {
            (needed, parts) = (subsets[place].clone(), 2);
            continue;
        }
        // With only two subsets, the complements are the subsets themselves, which were tried above.
        let complements: Vec<Vec<T>> = match subsets.len() {
            0..=2 => Vec::new(),
            _ => (0..subsets.len()).map(without).collect(),
        };
        match fails(&complements) {
            Some(place) => (needed, parts) = (complements[place].clone(), (parts - 1).max(2)),
            None if length == 1 => break,
            None => parts = (2 * parts).min(needed.len()),
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn nothing_is_left_if_nothing_is_needed() {
        assert_eq!(ddmin(&[1, 2, 3], |_| Some(0)), Vec::<i32>::new());
        assert_eq!(ddmin(&Vec::<i32>::new(), |_| panic!("there is nothing to try")), Vec::<i32>::new());
    }

    proptest! {
        #[test]
        fn exactly_what_is_needed_is_left(size in 1_usize..60, needed in prop::collection::btree_set(0_usize..60, 1..5)) {
            let needed: Vec<usize> = needed.into_iter().filter(|element| *element < size).collect();
            let all: Vec<usize> = (0..size).collect();
            let fails = |part: &Vec<usize>| needed.iter().all(|element| part.contains(element));
            let found = ddmin(&all, |parts| parts.iter().position(fails));
            prop_assert_eq!(found, needed);
        }
    }
}
