//! How much data one step of a migration contains.
//!
//! A node refuses a step of more than 1 MiB. If a migration made such a step, its next attempt would make the same step
//! again, and the migration would never end. So all collections of an actor share one budget for the step: separate
//! budgets could add up to more than 1 MiB.

/// Maximum number of collection values that one step of a migration reads.
const VALUES: usize = 100;

/// Maximum size of the data that one step migrates. The step itself is larger: a tree node holds several values, so the
/// step also contains the unchanged values of each changed tree node.
const BYTES: usize = 128 << 10;

/// The estimated size of the tree nodes between a collection's root and a value. The budget of a step counts these
/// bytes once for each collection, when the step changes the first value of this collection.
pub(crate) const CHANGED_COLLECTION_BYTES: usize = 16 << 10;

/// The number of values and bytes that one step of a migration already contains.
#[derive(Debug, Default)]
pub(crate) struct MigrationBudget {
    values: usize,
    bytes: usize,
}

impl MigrationBudget {
    /// Counts a value that the step reads. Returns false if the value must wait for the next step.
    pub(crate) const fn add_value(&mut self) -> bool {
        self.values += 1;
        self.values <= VALUES
    }

    /// Adds data to the step. Returns false if the data must wait for the next step. An empty step accepts data
    /// of any size, so that data larger than the limit gets a step of its own.
    pub(crate) const fn add_bytes(&mut self, bytes: usize) -> bool {
        let fits = self.bytes == 0 || self.bytes + bytes <= BYTES;
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_data_gets_a_step_of_its_own() {
        let mut step = MigrationBudget::default();
        assert!(step.add_bytes(BYTES - 1));
        assert!(!step.add_bytes(2), "the step would be too large");
        assert!(step.add_bytes(1), "what was refused does not count");
        let mut step = MigrationBudget::default();
        assert!(step.add_bytes(BYTES * 2));
        assert!(!step.add_bytes(1));
    }

    #[test]
    fn a_step_reads_a_limited_number_of_values() {
        let mut step = MigrationBudget::default();
        assert_eq!((0..VALUES * 2).filter(|_| step.add_value()).count(), VALUES);
    }
}
