//! The permitted violations of the rules, each with a reason. They are in one table, so that a reader sees
//! them all at once.

/// Permits one place to break one rule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exception {
    /// The name that the check passes to `assert_excused`.
    pub(super) check: &'static str,
    /// A path from the root, or the name of a package or a type.
    pub(super) place: &'static str,
    pub(super) reason: &'static str,
}

const GENERATED: &str =
    "the attributes are generated into the user's crate, where an unneeded `expect` would warn";

const OF_A_THREAD: &str = "callers of the C library's functions cannot pass the current handler: the functions read it from \
                           the thread";

const OF_A_GUEST: &str =
    "a guest runs one handler at a time, and its node calls functions that have no receiver";

const RECORD: &str = "a record of settings, arguments, metrics or evidence: no rule joins its fields";

const WORLD: &str = "a simulated world: it is one value by design, with one file for each topic";

const SCRIPT: &str =
    "the script of a simulated run: each phase has its own file, and drives the same cluster";

const HANDLERS_VIEW: &str = "the interface of handlers, with one file for each topic; in one file it would import actors, \
                             references and reminders, which import it";

const fn fields(place: &'static str, reason: &'static str) -> Exception {
    Exception { check: "fields", place, reason }
}

const fn methods(place: &'static str, reason: &'static str) -> Exception {
    Exception { check: "methods", place, reason }
}

const OF_EACH_PACKAGE: &str = "several packages have a type for this purpose; a file that uses two of them writes the package \
                               before the name";

const TWO_LEVELS: &str =
    "one concept at two levels: the type that applications use, and the type that the node stores or runs";

const fn public_types(name: &'static str, reason: &'static str) -> Exception {
    Exception { check: "public_types", place: name, reason }
}

pub(super) const EXCEPTIONS: &[Exception] = &[
    Exception { check: "attributes", place: "actor/macros/src/actor.rs", reason: GENERATED },
    Exception { check: "attributes", place: "actor/macros/src/expansion.rs", reason: GENERATED },
    Exception { check: "attributes", place: "actor/macros/src/fields.rs", reason: GENERATED },
    Exception { check: "attributes", place: "actor/macros/src/handlers.rs", reason: GENERATED },
    Exception { check: "attributes", place: "sim/macros/src/lib.rs", reason: GENERATED },
    Exception { check: "statics", place: "sim/ambient/src/recorder.rs", reason: OF_A_THREAD },
    Exception { check: "statics", place: "wasm/guest/src/exports.rs", reason: OF_A_GUEST },
    Exception { check: "statics", place: "wasm/guest/src/node/memory.rs", reason: OF_A_GUEST },
    Exception { check: "statics", place: "wasm/guest/src/operation.rs", reason: OF_A_GUEST },
    Exception { check: "statics", place: "wasm/guest/src/running.rs", reason: OF_A_GUEST },
    fields("membership/src/options.rs", RECORD),
    fields("node/core/src/metrics.rs", RECORD),
    fields("node/core/src/options.rs", RECORD),
    fields("node/gritmesh/src/cli/arguments.rs", RECORD),
    fields("node/gritmesh/src/config/settings.rs", RECORD),
    fields("sharding/src/replica/world.rs", WORLD),
    fields("sim/src/faults/classes.rs", RECORD),
    fields("sim/src/history.rs", RECORD),
    fields("sim/src/run/report.rs", RECORD),
    methods("actor/src/api/context.rs", HANDLERS_VIEW),
    methods("membership/src/testing/world.rs", WORLD),
    methods("sharding/src/placement/world.rs", WORLD),
    methods("sharding/src/replica/world.rs", WORLD),
    methods("sim/src/cluster.rs", WORLD),
    methods("sim/src/run/phases.rs", SCRIPT),
    methods("sim/src/world.rs", WORLD),
    methods("sim/src/world/state.rs", WORLD),
    methods("wasm/guest/src/api/context.rs", HANDLERS_VIEW),
    public_types("Blob", TWO_LEVELS),
    public_types("Effect", OF_EACH_PACKAGE),
    public_types("Event", OF_EACH_PACKAGE),
    public_types("Message", TWO_LEVELS),
    public_types("Node", TWO_LEVELS),
    public_types("Options", OF_EACH_PACKAGE),
    public_types("Value", TWO_LEVELS),
];
