//! The kinds of durable actors in the load, and the addresses of these actors.

use gritmesh_actor::Actor;
use gritmesh_core::Node;
use gritmesh_runtime::ActorAddress;

use crate::history::{Action, Behaviour};
use crate::run::load::tenants::TWIN_TENANT;
use crate::workload::Register;

/// Number of different elements that the set of a tally can hold: few, so that each is added and removed many times.
pub(super) const ELEMENTS: u64 = 3;

/// The kinds of durable actors in the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Vault,
    Register,
    Alarm,
    Faulty,
    /// Registers of another tenant, with the same ids as the normal registers.
    Twin,
    Shelf,
    Tally,
    /// Counters whose code differs between the old and the new build.
    Ledger,
    /// Notebooks, whose code also differs between the old and the new build. Unlike a ledger, a notebook can still be
    /// changed by the old build after the new build has changed it.
    Notebook,
}

impl Kind {
    const ALL: [Self; 9] = [
        Self::Vault,
        Self::Register,
        Self::Alarm,
        Self::Faulty,
        Self::Twin,
        Self::Shelf,
        Self::Tally,
        Self::Ledger,
        Self::Notebook,
    ];

    /// The number of actors of this kind.
    pub(super) const fn number(self) -> u64 {
        match self {
            Self::Vault => 8,
            Self::Register => 4,
            Self::Alarm | Self::Faulty => 3,
            Self::Twin | Self::Shelf | Self::Tally | Self::Ledger | Self::Notebook => 2,
        }
    }

    pub(super) const fn prefix(self) -> char {
        match self {
            Self::Vault => 'v',
            Self::Register => 'r',
            Self::Alarm => 'a',
            Self::Faulty => 'f',
            Self::Twin => 't',
            Self::Shelf => 's',
            Self::Tally => 'c',
            Self::Ledger => 'l',
            Self::Notebook => 'b',
        }
    }

    const fn type_name(self) -> &'static str {
        match self {
            Self::Vault => "vault",
            Self::Register | Self::Twin => "register",
            Self::Alarm => "alarm",
            Self::Faulty => "fickle",
            Self::Shelf => "shelf",
            Self::Tally => "tally",
            Self::Ledger => "ledger",
            Self::Notebook => "notebook",
        }
    }

    pub(super) fn id(self, number: u64) -> String {
        format!("{}{number}", self.prefix())
    }

    /// The address of the actor with this id.
    pub(crate) fn address(self, id: &str) -> ActorAddress {
        let name = match self {
            Self::Twin => format!("{TWIN_TENANT}:{}/{}", self.type_name(), twin_id(id)),
            _ => format!("{}/{id}", self.type_name()),
        };
        name.parse().expect("the load's addresses are valid")
    }

    /// An operation that succeeds on every working actor. At the end of a run, a call with this operation
    /// shows whether the actor works.
    pub(super) const fn proof_of_life(self) -> Action {
        match self {
            Self::Vault => Action::Deposit { amount: 1 },
            Self::Register | Self::Twin => Action::Write,
            Self::Alarm => Action::Cancel { reminder: u64::MAX },
            Self::Faulty => Action::Try { behaviour: Behaviour::Succeed },
            Self::Shelf => Action::Arrange { refuses: false },
            Self::Tally | Self::Ledger | Self::Notebook => Action::Increment,
        }
    }

    /// The operations that together read the actor's complete state. They run after all other work has ended.
    /// Actors that report their own state need none.
    pub(crate) fn readings(self) -> Vec<Action> {
        match self {
            Self::Register | Self::Twin => vec![Action::Read],
            Self::Ledger | Self::Notebook => vec![Action::Total],
            Self::Tally => {
                let elements = (0..ELEMENTS).map(|element| Action::Contains { element });
                std::iter::once(Action::Total).chain(elements).collect()
            }
            Self::Vault | Self::Alarm | Self::Faulty | Self::Shelf => Vec::new(),
        }
    }
}

/// The id of a twin register within its tenant. The default tenant has a register with the same id.
fn twin_id(id: &str) -> String {
    id.replace(Kind::Twin.prefix(), &Kind::Register.prefix().to_string())
}

/// A reference to a register of the tenant `TWIN_TENANT`.
pub(crate) fn twin(node: &Node, id: &str) -> <Register as Actor>::Ref {
    node.tenant(TWIN_TENANT).actor::<Register>(&twin_id(id))
}

/// All durable actors of the load.
pub(crate) fn members() -> impl Iterator<Item = (Kind, String)> {
    Kind::ALL.into_iter().flat_map(|kind| (0..kind.number()).map(move |number| (kind, kind.id(number))))
}
