//! Measures everything in one run, and writes the page of figures and the README's table.
//!
//! The page and the table use the same samples, and no figure is edited by hand.

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};

use crate::figures::{Figures, Row};
use crate::page::{self, Origin};
use crate::peers::Peers;

const BEGIN: &str = "<!-- figures: `./run bench --report` writes what follows -->\n";
const END: &str = "<!-- end of figures -->\n";

/// A row of the README's table: its title, the names of Gritmesh's figures, and the entries of the column
/// `reference`, each with the names of its figures.
type Line = (&'static str, &'static [&'static str], &'static [(&'static str, &'static [&'static str])]);

const LINES: &[Line] = &[
    (
        "durable steps on three processes, 1 / 64 / 256 callers",
        &["durable_1", "durable_64", "durable_256"],
        &[("etcd, three members", &["peer_etcd_1", "peer_etcd_64", "peer_etcd_256"])],
    ),
    (
        "the same, p50",
        &["durable_1_p50", "durable_64_p50", "durable_256_p50"],
        &[("etcd", &["peer_etcd_1_p50", "peer_etcd_64_p50", "peer_etcd_256_p50"])],
    ),
    ("durable steps of one actor, 64 callers", &["durable_hot_64"], &[]),
    ("bytes written per step of 100 bytes, all three replicas", &["durable_bytes_per_step"], &[]),
    (
        "the same in a short mixed load on empty disks, one replica, 1 / 64 callers",
        &["mixed_1_bytes_per_step", "mixed_64_bytes_per_step"],
        &[("one row of the same database", &["floor_written_per_row"])],
    ),
    (
        "mixed load on three processes, 64 callers: rate, p99",
        &["mixed_64", "mixed_64_p99"],
        &[("append to a file, p99", &["fdatasync_append_4k_p99"])],
    ),
    (
        "a leader killed under load, until its actors answer: p50, p99, longest",
        &["failover", "failover_p99", "failover_max"],
        &[("acknowledged, lost", &["failover_steps_acknowledged", "failover_acknowledged_steps_lost"])],
    ),
    (
        "local calls of one actor, held reference, 64 callers",
        &["local_call_held_64"],
        &[
            ("tokio channels", &["floor_tokio_channels_64"]),
            ("ractor", &["peer_ractor_local_64"]),
            ("kameo", &["peer_kameo_local_64"]),
        ],
    ),
    ("the same, looked up for each call", &["local_call_lookup_64"], &[]),
    (
        "local calls, 64 callers on 64 actors",
        &["local_call_spread_64"],
        &[("one caller", &["local_call_held_1"])],
    ),
    ("activations", &["activations"], &[]),
    ("an idle actor beyond its state", &["idle_actor"], &[]),
    ("a million idle actors", &["million_actors_resident"], &[]),
    ("remote call alone, p50", &["remote_call_1_p50"], &[("bare libp2p stream", &["floor_stream_1_p50"])]),
    (
        "remote calls, 64 / 1,024 callers",
        &["remote_call_64", "remote_call_1024"],
        &[("bare libp2p stream", &["floor_stream_64", "floor_stream_1024"])],
    ),
    (
        "three nodes updated and rolled back at half of their capacity: worst p99 in the 10 s around a restart",
        &["update_restart_p99_max"],
        &[
            ("calls, failed", &["update_calls", "update_failed_calls"]),
            ("messages, reminders, lost", &["update_messages", "update_reminders", "update_lost"]),
        ],
    ),
    (
        "commands on stored actors: first page, search, `stuck`",
        &["stored_first_page", "stored_search", "stored_stuck"],
        &[("actors", &["stored_actors"])],
    ),
    ("replay of dead letters", &["stored_replay"], &[("letters", &["stored_letters"])]),
    (
        "a large object of 256 MiB on three processes, put / get",
        &["grit_put", "grit_get"],
        &[
            (
                "bare libp2p streams to three disks, from one",
                &["floor_stream_to_three_disks", "floor_stream_from_disk"],
            ),
            ("plain TCP", &["floor_tcp_to_three_disks", "floor_tcp_from_disk"]),
            ("iroh-blobs, one copy", &["peer_iroh_put", "peer_iroh_get"]),
        ],
    ),
    (
        "the same: growth of each process, put / get",
        &["grit_put_memory_growth", "grit_get_memory_growth"],
        &[("first byte of a part, p50", &["grit_first_byte_p50"])],
    ),
    (
        "its copies restored after a node lost its disk, idle / at half of the capacity",
        &["repair_idle", "repair_busy"],
        &[
            ("bare libp2p stream from disk to disk", &["floor_stream_disk_to_disk"]),
            (
                "p99 of calls meanwhile, to before / to afterwards",
                &["calls_during_repair_p99_to_before", "calls_during_repair_p99_to_after"],
            ),
        ],
    ),
    (
        "garbage of a hundredth deleted from a store; longest call meanwhile",
        &["collect_round", "calls_during_collection_max"],
        &[("pieces", &["collect_pieces"]), ("only reading", &["floor_claims_read"])],
    ),
    (
        "an empty call of a sandboxed actor, its activation, its memory while it is idle",
        &["guest_call", "guest_activation", "idle_guest"],
        &[("native actor", &["native_call", "native_activation", "idle_native"])],
    ),
    (
        "durable steps of sandboxed actors on three processes, 64 callers",
        &["guest_steps_64"],
        &[("native actors", &["native_steps_64"])],
    ),
    (
        "HTTP calls of sandboxed actors on one node, 64 connections: volatile / durable",
        &["guest_http_hello_64", "guest_http_object_64"],
        &[(
            "workerd: hello / Durable Object without a disk",
            &["peer_workerd_hello_64", "peer_workerd_object_64"],
        )],
    ),
    (
        "a sandboxed module of 330 KB pushed until all of three nodes run it / rolled back",
        &["guest_push", "guest_rollback"],
        &[],
    ),
    (
        "the same at half of the capacity: p99 of calls in the 10 s after the push",
        &["guest_rollout_p99"],
        &[
            ("before", &["guest_rollout_p99_before"]),
            ("calls, failed", &["guest_rollout_calls", "guest_rollout_failed_calls"]),
        ],
    ),
    (
        "p99 of native calls / durable steps beside endless loops and memory bombs in sandboxed actors",
        &["hostile_guests_call_p99", "hostile_guests_step_p99"],
        &[("before", &["hostile_guests_call_p99_before", "hostile_guests_step_p99_before"])],
    ),
    ("HTTP calls, 1 / 64 connections", &["http_echo_1", "http_echo_64"], &[]),
    ("HTTP calls of durable actors, 1 / 64 connections", &["http_durable_1", "http_durable_64"], &[]),
    ("a killed node is known to all of five", &["kill_known_to_all_of_5"], &[]),
    (
        "a silent node is known to all of five; its actors answer again",
        &["silence_known_to_all_of_5", "silence_actor_answers_again"],
        &[],
    ),
    (
        "25 node processes on this machine ready; each while idle",
        &["nodes_25_ready", "nodes_25_idle_cpu_each"],
        &[],
    ),
    (
        "healthy nodes declared dead in an hour of 2 s stalls",
        &["hour_of_2s_stalls_healthy_declared_dead"],
        &[("stalls", &["hour_of_2s_stalls"])],
    ),
    ("gossip per node, 10 / 100 nodes", &["gossip_10_nodes", "gossip_100_nodes"], &[]),
];

/// Measures all figures, and writes the page of figures and the README's table. `everything_else` measures
/// the figures that have no counterpart in the compared systems, such as etcd.
pub(crate) fn write(
    runs: usize,
    peers: &Peers,
    (page, readme): (&Path, &Path),
    everything_else: impl FnOnce(usize) -> Result<Figures>,
) -> Result<()> {
    let origin = Origin::here()?;
    let text = std::fs::read_to_string(readme).with_context(|| readme.display().to_string())?;
    let mut figures = Figures::default();
    // Gritmesh and its peers are measured alternately, so that both run at nearly the same time.
    for _ in 0..runs {
        peers.etcd(&mut figures)?;
        figures.extend(crate::durable::measure(1)?);
        peers.actors(&mut figures)?;
        figures.extend(crate::local::measure(1)?);
    }
    figures.print();
    figures.extend(everything_else(runs)?);
    let rows: Vec<Row> = figures.rows().collect();
    let table = table(&origin, &rows);
    std::fs::write(page, page::render(&origin, &rows))?;
    std::fs::write(readme, replaced(&text, &table)?)?;
    eprintln!("wrote {} and the table of {}", page.display(), readme.display());
    Ok(())
}

/// Returns the README's table.
fn table(origin: &Origin, rows: &[Row]) -> String {
    let Origin { commit, date, machine } = origin;
    let mut table = format!(
        "Medians of one run of `./run bench --report` on commit {commit}, {date}: {machine}. Floors and peers are of the \
         same run. [All figures](docs/figures.md), with their spread.\n\n| | Gritmesh | reference |\n|---|---|---|\n"
    );
    for (title, figures, reference) in LINES {
        let reference: Vec<String> =
            reference.iter().map(|(name, figures)| format!("{name} {}", cell(rows, figures))).collect();
        let _ = writeln!(table, "| {title} | {} | {} |", cell(rows, figures), reference.join("; "));
    }
    table
}

/// Formats the figures of one cell. If all have the same unit, the unit appears once, after the last figure. If a
/// part of the benchmark has failed, its figures are missing.
fn cell(rows: &[Row], names: &[&str]) -> String {
    let find = |name: &&str| rows.iter().find(|row| row.name == *name);
    let Some(found) = names.iter().map(find).collect::<Option<Vec<_>>>() else {
        return "not measured".into();
    };
    let alike = found.windows(2).all(|pair| pair[0].unit == pair[1].unit);
    let shown = |row: &&Row| match alike {
        true => rounded(row.median),
        false => format!("{} {}", rounded(row.median), row.unit),
    };
    let text = found.iter().map(shown).collect::<Vec<_>>().join(" / ");
    match found.first() {
        Some(row) if alike => format!("{text} {}", row.unit),
        _ => text,
    }
}

/// Rounds to three significant digits.
fn rounded(value: f64) -> String {
    let with = |scaled: f64, suffix: &str| match scaled.abs() {
        large if large >= 100.0 => format!("{scaled:.0}{suffix}"),
        middle if middle >= 10.0 => format!("{scaled:.1}{suffix}"),
        _ => format!("{scaled:.2}{suffix}"),
    };
    match value.abs() {
        millions if millions >= 1e6 => with(value / 1e6, " M"),
        thousands if thousands >= 1e4 => with(value / 1e3, " k"),
        whole if whole.fract() == 0.0 => format!("{value:.0}"),
        _ => with(value, ""),
    }
}

/// Replaces the text between the markers `BEGIN` and `END` in a document with `table`.
fn replaced(document: &str, table: &str) -> Result<String> {
    let (before, rest) = document.split_once(BEGIN).context("the README has no mark where figures begin")?;
    let (_, after) = rest.split_once(END).context("the README has no mark where figures end")?;
    Ok(format!("{before}{BEGIN}{table}{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(name: &str, median: f64, unit: &str) -> Row {
        Row { name: name.to_owned(), median, unit: unit.to_owned(), low: median, high: median, runs: 1 }
    }

    #[test]
    fn a_cell_shows_its_unit_once() {
        let rows =
            [figure("a", 1_234_567.0, "calls/s"), figure("b", 23_456.0, "calls/s"), figure("c", 7.5, "ms")];
        assert_eq!(cell(&rows, &["a", "b"]), "1.23 M / 23.5 k calls/s");
        assert_eq!(cell(&rows, &["a", "c"]), "1.23 M calls/s / 7.50 ms");
        assert_eq!(cell(&rows, &["a", "d"]), "not measured");
    }

    #[test]
    fn only_what_is_between_the_marks_is_replaced() {
        let document = format!("before\n{BEGIN}old\n{END}after\n");
        assert_eq!(replaced(&document, "new\n").unwrap(), format!("before\n{BEGIN}new\n{END}after\n"));
        assert!(replaced("before\nafter\n", "new\n").is_err());
    }
}
