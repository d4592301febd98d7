//! Pairs interventions that begin a fault with those that end it.

use super::{Plan, PlannedIntervention};

impl Plan {
    /// Splits the schedule into *spans*. A span contains the interventions of one fault, such as a crash and its
    /// restart, or a partition and its healing.
    pub fn spans(&self) -> Vec<Vec<PlannedIntervention>> {
        let mut spans: Vec<Vec<PlannedIntervention>> = Vec::new();
        for planned in &self.schedule {
            let begun = |span: &&mut Vec<PlannedIntervention>| {
                span.len() == 1 && planned.intervention.ends(&span[0].intervention)
            };
            match spans.iter_mut().find(begun) {
                Some(span) => span.push(planned.clone()),
                None => spans.push(vec![planned.clone()]),
            }
        }
        spans
    }

    /// Replaces the schedule with the interventions of these spans.
    #[must_use]
    pub fn with_spans(mut self, spans: &[Vec<PlannedIntervention>]) -> Self {
        self.schedule = spans.concat();
        self.schedule.sort_by_key(|planned| planned.at_micros);
        self
    }
}
