//! Money is neither created nor lost: every transfer that left one vault has arrived exactly once in the other,
//! and the balances add up.

use std::collections::BTreeMap;

use super::found::Found;
use crate::history::{Action, ActorFinalState, Fate, FinalState, History, VaultState};

const CODE: &str = "money_kept";

pub(crate) fn check(history: &History, found: Found<'_>) {
    let Some(final_state) = &history.final_state else { return };
    // The sums need the final state of every vault, so nothing is checked if one is missing. Another checker
    // reports vaults that do not answer.
    let asked = |operation: &crate::history::Operation| final_state.actors.contains_key(&operation.actor);
    if !history.operations.iter().all(asked) {
        return;
    }
    transfers(history, final_state, found);
    balances(history, final_state, found);
}

fn ran(final_state: &FinalState, actor: &str, number: u64) -> u32 {
    final_state.actors.get(actor).and_then(|state| state.ran.get(&number)).copied().unwrap_or(0)
}

fn vault<'a>(final_state: &'a FinalState, actor: &str) -> Option<&'a VaultState> {
    final_state.actors.get(actor)?.vault.as_ref()
}

/// Checks that all money that left one vault has arrived in the other.
fn transfers(history: &History, final_state: &FinalState, found: Found<'_>) {
    for (number, operation, fate) in history.operations_with_fates() {
        let actor = &operation.actor;
        let here = ran(final_state, actor, number);
        match &operation.action {
            Action::Transfer { to, amount } => {
                let there = vault(final_state, to)
                    .and_then(|vault| vault.credited.get(&number))
                    .copied()
                    .unwrap_or(0);
                if here != there {
                    let detail = format!(
                        "transfer {number} of {amount} left {actor} {here} times and arrived in {to} {there} times"
                    );
                    found(CODE, final_state.at, detail);
                }
            }
            Action::Pull { from, amount } => {
                let of = |drawn: fn(&VaultState) -> &BTreeMap<u64, u32>| {
                    vault(final_state, from).and_then(|vault| drawn(vault).get(&number)).copied().unwrap_or(0)
                };
                let (first, rest) = (of(|vault| &vault.drawn), of(|vault| &vault.drawn_rest));
                if rest > first || first > 1 || matches!(fate, Fate::Done { .. }) && rest != first {
                    let detail = format!(
                        "pull {number} of {amount} left {from} by {first} first halves and {rest} second ones"
                    );
                    found(CODE, final_state.at, detail);
                    continue;
                }
                let there = first;
                // In a pull, a vault takes money from another vault. `there` counts the withdrawals, `here` the
                // deposits. A failed pull may leave a withdrawal without a deposit. A successful pull must have both.
                let half = there < here || matches!(fate, Fate::Done { .. }) && there != here;
                if half || there > 1 {
                    let detail = format!(
                        "pull {number} of {amount} left {from} {there} times and arrived in {actor} {here} times"
                    );
                    found(CODE, final_state.at, detail);
                }
            }
            _ => {}
        }
    }
}

/// Checks that each vault's balance is the money that it received minus the money that it paid, and that all balances
/// together match the deposits of clients.
fn balances(history: &History, final_state: &FinalState, found: Found<'_>) {
    let amount =
        |number: u64| match history.operations.get(number as usize).map(|operation| &operation.action) {
            Some(Action::Deposit { amount } | Action::Pull { amount, .. }) => i128::from(*amount),
            Some(Action::Withdraw { amount } | Action::Transfer { amount, .. }) => -i128::from(*amount),
            _ => 0,
        };
    let sum = |entries: &BTreeMap<u64, u32>, sign: i128| {
        entries.iter().map(|(number, times)| sign * amount(*number) * i128::from(*times)).sum::<i128>()
    };
    let half = |entries: &BTreeMap<u64, u32>| {
        entries.iter().map(|(number, times)| amount(*number) / 2 * i128::from(*times)).sum::<i128>()
    };
    let (mut held, mut expected) = (0, 0);
    for (actor, state) in &final_state.actors {
        let ActorFinalState { ran, vault: Some(vault), .. } = state else { continue };
        // `amount` is negative for a transfer, because the money leaves the vault that runs the operation. So the sign
        // is reversed for the receiver. For a pull, `amount` is positive, and the vault that pays subtracts it.
        let drawn = half(&vault.drawn) + sum(&vault.drawn_rest, 1) - half(&vault.drawn_rest);
        let entries = sum(ran, 1) + sum(&vault.credited, -1) - drawn;
        if entries != i128::from(vault.balance) {
            let detail = format!("{actor} holds {}, but its entries add up to {entries}", vault.balance);
            found(CODE, final_state.at, detail);
        }
        held += i128::from(vault.balance);
        expected += entries;
    }
    let on_the_way = on_the_way(history, final_state);
    let outside = outside(history, final_state);
    if held == expected && held + on_the_way != outside {
        let detail = format!(
            "the vaults hold {held} and failed pulls lost {on_the_way}, but {outside} was deposited from outside"
        );
        found(CODE, final_state.at, detail);
    }
}

/// The sum of all deposits, minus all withdrawals.
fn outside(history: &History, final_state: &FinalState) -> i128 {
    let mut outside = 0;
    for (number, operation) in history.operations.iter().enumerate() {
        let times = i128::from(ran(final_state, &operation.actor, number as u64));
        match operation.action {
            Action::Deposit { amount } => outside += times * i128::from(amount),
            Action::Withdraw { amount } => outside -= times * i128::from(amount),
            _ => {}
        }
    }
    outside
}

/// Money that one vault has lost in a pull and that the other vault has not received, because the pull failed
/// halfway.
fn on_the_way(history: &History, final_state: &FinalState) -> i128 {
    let mut lost = 0;
    for (number, operation) in history.operations.iter().enumerate() {
        let Action::Pull { from, amount } = &operation.action else { continue };
        let number = number as u64;
        let of = |drawn: fn(&VaultState) -> &BTreeMap<u64, u32>| {
            let times = vault(final_state, from).and_then(|vault| drawn(vault).get(&number)).copied();
            i128::from(times.unwrap_or(0))
        };
        let (half, put) = (i128::from(*amount / 2), i128::from(ran(final_state, &operation.actor, number)));
        let rest = i128::from(*amount) - half;
        let out = of(|vault| &vault.drawn) * half + of(|vault| &vault.drawn_rest) * rest;
        lost += out - put * i128::from(*amount);
    }
    lost
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::FailureCode;

    use super::super::testing::Story;
    use super::*;

    /// A vault v0 with a deposit of 10. It sends 4 to v1, and v1 pulls 1 more.
    fn bank() -> (Story, [u64; 3]) {
        let mut story = Story::new();
        let deposit = story.done("v0", Action::Deposit { amount: 10 }, 0, 1, 10);
        let transfer = story.done("v0", Action::Transfer { to: "v1".into(), amount: 4 }, 2, 3, 6);
        let pull = story.done("v1", Action::Pull { from: "v0".into(), amount: 1 }, 4, 5, 5);
        story.ran("v0", deposit, 1);
        story.ran("v0", transfer, 1);
        story.ran("v1", pull, 1);
        story.final_state_of("v0").vault = Some(VaultState {
            balance: 5,
            drawn: [(pull, 1)].into(),
            drawn_rest: [(pull, 1)].into(),
            ..VaultState::default()
        });
        story.final_state_of("v1").vault =
            Some(VaultState { balance: 5, credited: [(transfer, 1)].into(), ..VaultState::default() });
        (story, [deposit, transfer, pull])
    }

    fn of<'a>(story: &'a mut Story, actor: &str) -> &'a mut VaultState {
        story.final_state_of(actor).vault.as_mut().unwrap()
    }

    #[test]
    fn what_adds_up_is_clean() {
        bank().0.is_clean(check);
    }

    #[test]
    fn a_transfer_that_arrived_twice_or_not_is_found() {
        for (times, balance) in [(2, 9), (0, 1)] {
            let (mut story, [_, transfer, _]) = bank();
            of(&mut story, "v1").credited.insert(transfer, times);
            of(&mut story, "v1").balance = balance;
            story.is_broken(check, &format!("left v0 1 times and arrived in v1 {times} times"));
            story.is_broken(check, "was deposited from outside");
        }
    }

    #[test]
    fn a_balance_of_nothing_is_found() {
        let (mut story, _) = bank();
        of(&mut story, "v0").balance = 6;
        story.is_broken(check, "v0 holds 6, but its entries add up to 5");
    }

    #[test]
    fn a_pull_may_be_given_up_half_way_unless_it_was_answered() {
        let (mut story, _) = bank();
        let given_up = Action::Pull { from: "v0".into(), amount: 2 };
        let given_up = story.failed("v1", given_up, 6, 7, FailureCode::Unknown);
        of(&mut story, "v0").drawn.insert(given_up, 1);
        of(&mut story, "v0").balance = 4;
        story.is_clean(check);
        story.call(given_up, 8, 9, Ok(7));
        story.is_broken(check, "pull 3 of 2 left v0 by 1 first halves and 0 second ones");
    }

    #[test]
    fn a_pull_that_took_twice_is_found() {
        let (mut story, [_, _, pull]) = bank();
        of(&mut story, "v0").drawn.insert(pull, 2);
        story.is_broken(check, "left v0 by 2 first halves and 1 second ones");
    }
}
