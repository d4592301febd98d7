//! `deploy push`: sends a bundle, and waits until the cluster has loaded it.
//!
//! The command sends the bundle as a large object. So it works on any machine that reaches a node, and sends
//! only the pieces that the cluster lacks.

use std::path::Path;
use std::thread;
use std::time::Duration;

use gritmesh_core::DEPLOYMENT_TENANT;
use serde_json::{Value, json};

use super::{LoadProgress, hint_if_unknown, show, until_loaded};
use crate::bundle::{Bundle, BundleError};
use crate::cli::arguments::PushArguments;
use crate::cli::output::{CommandError, Output};
use crate::cli::requests::typed;
use crate::cli::upload::{JSON, REQUEST_TIME_MAX, WHOLE_TIME_MAX, store};

/// Timeout for the request that activates a bundle. The node answers after a minute at most, even if other nodes are
/// still loading the bundle.
const ACTIVATION_TIME_MAX: Duration = Duration::from_secs(120);

/// The pause between two reads of a bundle that is watched. A compiler may still be writing the file, so a changed
/// bundle is sent only after two reads have found the same content.
const WATCH_PAUSE: Duration = Duration::from_millis(500);

/// A bundle without a version gets this many digits of its hash as its version.
const VERSION_DIGITS: usize = 12;

pub(super) fn run(arguments: &PushArguments, output: &Output) -> Result<(), CommandError> {
    let bundle = Bundle::from_path(&arguments.path).map_err(unusable)?;
    if !arguments.watch {
        return push(arguments, &bundle, output);
    }
    let mut sent = bundle.to_archive();
    push_and_report(arguments, &bundle, output);
    output.note("watching for changes; press ctrl-C to stop");
    let mut found = sent.clone();
    let mut reported = String::new();
    loop {
        thread::sleep(WATCH_PAUSE);
        let bundle = match Bundle::from_path(&arguments.path) {
            Ok(bundle) => bundle,
            Err(error) => {
                // The error may be temporary: a compiler removes the module before it writes a new one.
                let reason = error.to_string();
                if reason != reported {
                    output.note(&reason);
                    reported = reason;
                }
                continue;
            }
        };
        reported.clear();
        let archive = bundle.to_archive();
        if archive == found && archive != sent {
            push_and_report(arguments, &bundle, output);
            sent.clone_from(&archive);
        }
        found = archive;
    }
}

fn unusable(error: BundleError) -> CommandError {
    CommandError::Usage(error.to_string())
}

/// Sends a bundle that is watched. A failure does not end the command, because the next change may repair it.
fn push_and_report(arguments: &PushArguments, bundle: &Bundle, output: &Output) {
    if let Err(error) = push(arguments, bundle, output) {
        let _ = output.failed(&error);
    }
}

fn push(arguments: &PushArguments, bundle: &Bundle, output: &Output) -> Result<(), CommandError> {
    let mut progress = LoadProgress::new(output);
    let activated = activate(arguments, bundle, &mut progress);
    drop(progress);
    let hint = "`deploy ls` shows whether the build is current; you can also push again, because the same \
                content is the same build";
    let value = activated.map_err(|error| hint_if_unknown(error, hint))?;
    show(&value, &[typed(&value)?], output);
    Ok(())
}

/// Stores a bundle, and activates it. Returns the node's description of the build.
fn activate(
    arguments: &PushArguments,
    bundle: &Bundle,
    progress: &mut LoadProgress<'_>,
) -> Result<Value, CommandError> {
    // The node stores bundles under `DEPLOYMENT_TENANT`. An upload under another tenant would store the bundle twice.
    let client = |timeout| {
        let client = arguments.connection.client_with_timeout(timeout);
        client.map(|client| client.with_tenant(DEPLOYMENT_TENANT))
    };
    let name = match arguments.name.as_deref().or_else(|| bundle.name()) {
        Some(name) => name.to_owned(),
        None => name_of(&arguments.path)?,
    };
    let archive = bundle.to_archive();
    progress.show(format!("sending the bundle of {} KiB", archive.len().div_ceil(1 << 10)));
    let object = store(&client(REQUEST_TIME_MAX)?, &client(WHOLE_TIME_MAX)?, &archive, progress.retries())?;
    let version = match arguments.version.as_deref().or_else(|| bundle.version()) {
        Some(version) if !arguments.watch => version,
        _ => &object[..VERSION_DIGITS],
    };
    let order = json!({
        "source": format!("grit://{object}"),
        "name": name,
        "version": version,
        "ramp": arguments.ramp,
        "if_current": arguments.if_current,
        "take_over": arguments.take_over,
    });
    progress.show(format!("the nodes load version {version} of `{name}`"));
    let (patient, order) = (client(ACTIVATION_TIME_MAX)?, order.to_string());
    // The same bundle always results in the same build, so it is safe to repeat the request. But the command does not
    // wait for a lost connection to return: a late repetition could undo a rollback that someone made meanwhile.
    let value = progress.retries().post(&patient, "/v1/activate", JSON, order.as_bytes())?;
    Ok(until_loaded(&patient, value, progress)?)
}

/// Derives the name of a bundle from the name of its file or folder.
fn name_of(path: &Path) -> Result<String, CommandError> {
    let whole = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let name = whole.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match name.split('.').next() {
        Some(name) if !name.is_empty() => Ok(name.to_owned()),
        _ => Err(CommandError::Usage("the bundle has no name: give one with `--name`".to_owned())),
    }
}
