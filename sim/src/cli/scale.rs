//! `gritmesh sim scale`: measures how fast clusters of different sizes learn of a change, and how much
//! traffic gossip causes. The result is a page with a plot.

mod page;
mod plot;

use std::fs;
use std::io;
use std::path::PathBuf;

use clap::Args;
use gritmesh_membership::measure;

use super::context::{CliContext, USAGE, check_distinct};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  gritmesh sim scale --nodes 10,100\n  gritmesh sim scale --report docs/scale.md\n\nExit codes: 0 the goals are met, 2 usage, 10 a goal is missed"
)]
pub(super) struct ScaleArgs {
    /// Sizes of the clusters in members, smallest first
    #[arg(long, value_delimiter = ',', default_values_t = [10, 30, 100, 300, 1000], value_parser = members())]
    nodes: Vec<u16>,
    /// The seed of all clusters
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Markdown file for the page, with the plot next to it as .svg. Without it, the page is printed
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// The exit code if a measured time or traffic exceeds its goal.
const MISSED: u8 = 10;

fn members() -> clap::builder::RangedI64ValueParser<u16> {
    let (from, to) = (i64::from(*measure::MEMBERS.start()), i64::from(*measure::MEMBERS.end()));
    clap::value_parser!(u16).range(from..=to)
}

pub(super) fn scale(arguments: &ScaleArgs, context: &mut CliContext<'_>) -> io::Result<u8> {
    if !arguments.nodes.is_sorted_by(|one, next| one < next) {
        writeln!(context.log, "error: --nodes must name each size once, the smallest first")?;
        return Ok(USAGE);
    }
    let picture = arguments.report.as_ref().map(|path| path.with_extension("svg"));
    check_distinct(&[arguments.report.as_deref(), picture.as_deref()])?;
    // The measurement takes minutes, so the command first checks that it can write the files.
    for (what, path) in [("page", &arguments.report), ("plot", &picture)] {
        if let Some(path) = path
            && let Err(error) = fs::OpenOptions::new().create(true).append(true).open(path)
        {
            writeln!(context.log, "error: the {what} cannot be written to {}: {error}", path.display())?;
            return Ok(USAGE);
        }
    }
    let mut measured = Vec::new();
    for nodes in &arguments.nodes {
        let begun = (context.elapsed)();
        measured.push(measure::scale(arguments.seed, *nodes));
        let took = (context.elapsed)() - begun;
        writeln!(context.log, "{nodes} members measured in {:.1} s", took.as_secs_f64())?;
    }
    match arguments.report.as_ref().zip(picture) {
        Some((path, picture)) => {
            let name = picture.file_name().unwrap_or_default().to_string_lossy().into_owned();
            fs::write(&picture, plot::svg(&measured))?;
            fs::write(path, page::markdown(&measured, Some(&name)))?;
            writeln!(context.log, "the page is in {}, its plot in {}", path.display(), picture.display())?;
        }
        None => write!(context.out, "{}", page::markdown(&measured, None))?,
    }
    Ok(if page::missed(&measured).is_empty() { 0 } else { MISSED })
}
