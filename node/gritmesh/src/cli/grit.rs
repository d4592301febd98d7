//! `grit`: large objects.
//!
//! This program cuts a file into pieces, and sends only the pieces that the cluster lacks. So an interrupted
//! upload continues where it stopped, and the upload of a changed file sends little more than the changes.

mod found;
mod fsck;
mod refs;

use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use gritmesh_core::BlobWriter;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use tempfile::NamedTempFile;

use super::arguments::{GetArguments, GritVerb, ListArguments, ObjectArguments, PutArguments};
use super::output::{CommandError, Output};
use super::process::removed_on_signal;
use super::quantities::time;
use super::requests::{read, typed};
use super::upload::{
    JSON, PORTION_BYTES, REQUEST_TIME_MAX, Retries, Upload, WHOLE_TIME_MAX, path_of, resumable,
};
use crate::http_client::HttpClient;
use found::{Found, Page, find, find_with_retries};

const STANDARD_STREAM: &str = "-";

pub(super) fn run(verb: &GritVerb, output: &Output) -> Result<(), CommandError> {
    match verb {
        GritVerb::Put(arguments) => put(arguments, output),
        GritVerb::Get(arguments) => get(arguments, output),
        GritVerb::Ls(arguments) => list(arguments, output),
        GritVerb::Stat(arguments) => stat(arguments, output),
        GritVerb::Pin(arguments) => set_pin(arguments, "pin", output),
        GritVerb::Rm(arguments) => set_pin(arguments, "unpin", output),
        GritVerb::Ref(verb) => refs::run(verb, output),
        GritVerb::Fsck(arguments) => fsck::run(arguments, output),
    }
}

fn put(arguments: &PutArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let shown = arguments.file.display();
    let unreadable = |error: io::Error| CommandError::Usage(format!("cannot read {shown}: {error}"));
    let (mut content, length): (Box<dyn Read>, u64) = if arguments.file == Path::new(STANDARD_STREAM) {
        (Box::new(io::stdin().lock()), 0)
    } else {
        let file = File::open(&arguments.file).map_err(unreadable)?;
        let length = file.metadata().map_err(unreadable)?.len();
        (Box::new(file), length)
    };
    let (bar, mut writer) = (progress(length), BlobWriter::plain());
    let retries = Retries { output, bar: &bar };
    let mut upload = Upload::new(&client, retries);
    let (mut portion, mut sent) = (Vec::new(), 0);
    loop {
        portion.clear();
        let read =
            content.by_ref().take(PORTION_BYTES as u64).read_to_end(&mut portion).map_err(unreadable)?;
        if read == 0 {
            break;
        }
        let pieces = writer.push(&portion).map_err(|error| CommandError::Usage(error.to_string()))?;
        sent += read as u64;
        upload.send(&pieces, length.max(sent))?;
        bar.inc(read as u64);
    }
    let (id, rest) = writer.finish();
    upload.send(&rest, length.max(sent))?;
    let id = id.to_string();
    let stored = upload.complete(&arguments.access.client(WHOLE_TIME_MAX)?, &id)?;
    bar.finish_and_clear();
    if arguments.pin {
        retries.post_resumable(&client, &path_of(&id, "/pin"), JSON, b"")?;
    }
    if output.is_json() {
        output.json(&stored);
    } else {
        output.line(&id);
    }
    if !arguments.pin {
        output.note("the object expires after a day if no pin, ref or actor keeps it: see `grit pin`");
    }
    Ok(())
}

fn get(arguments: &GetArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.object.access.client(REQUEST_TIME_MAX)?;
    let no_bar = ProgressBar::hidden();
    let object = find_with_retries(&client, &arguments.object.id, Retries { output, bar: &no_bar })?;
    let file = arguments.file().unwrap_or_else(|| Path::new(STANDARD_STREAM));
    let shown = file.display();
    let unwritable = |error: io::Error| CommandError::Broken(format!("cannot write {shown}: {error}"));
    if file == Path::new(STANDARD_STREAM) {
        return download(&client, &object, &mut io::stdout().lock(), unwritable, output);
    }
    match file.metadata().ok() {
        // A device or a pipe is written directly, because a renamed temporary file would replace it.
        Some(existing) if !existing.is_file() => {
            let mut stream = File::options().write(true).open(file).map_err(unwritable)?;
            download(&client, &object, &mut stream, unwritable, output)?;
        }
        existing => {
            // The file gets its name only after the whole download, so no program reads an incomplete file.
            let target = target_of(file).map_err(unwritable)?;
            let permissions = existing.map(|it| it.permissions());
            let mut part = removed_on_signal(|| part_beside(&target, permissions)).map_err(unwritable)?;
            download(&client, &object, &mut part, unwritable, output)?;
            part.persist(target).map_err(|error| unwritable(error.error))?;
        }
    }
    if output.is_json() {
        output.json(&json!({ "id": object.id, "bytes": object.bytes }));
    }
    Ok(())
}

/// Follows symbolic links to the file that they name, even if that file does not exist yet.
fn target_of(file: &Path) -> io::Result<PathBuf> {
    match file.metadata() {
        Err(error) if file.is_symlink() => match error.kind() {
            io::ErrorKind::NotFound => target_of(&file.with_file_name(file.read_link()?)),
            // For example, the links form a cycle.
            _ => Err(error),
        },
        _ => Ok(file.canonicalize().unwrap_or_else(|_| file.to_owned())),
    }
}

/// Creates a temporary file that can replace `file`. `permissions` are the permissions of `file`, if it exists.
fn part_beside(file: &Path, permissions: Option<Permissions>) -> io::Result<NamedTempFile> {
    let folder =
        file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let first = permissions.clone().unwrap_or_else(|| Permissions::from_mode(0o666));
    // A crash or `kill -9` leaves the file behind. Its name is not hidden, so that the user notices it.
    let part = tempfile::Builder::new()
        .prefix("gritmesh-")
        .suffix(".part")
        .permissions(first)
        .tempfile_in(folder)?;
    // Sets the permissions again, because the umask may have removed some of them.
    permissions.map_or(Ok(()), |permissions| part.as_file().set_permissions(permissions))?;
    Ok(part)
}

/// Downloads an object, writes its content to `to`, and verifies that the content matches the object's id.
fn download(
    client: &HttpClient,
    object: &Found,
    to: &mut dyn Write,
    unwritable: impl Fn(io::Error) -> CommandError,
    output: &Output,
) -> Result<(), CommandError> {
    let (path, bar, mut writer) = (path_of(&object.id, ""), progress(object.bytes), BlobWriter::plain());
    let (retries, mut from) = (Retries { output, bar: &bar }, 0);
    while from < object.bytes {
        let range = from..object.bytes.min(from + PORTION_BYTES as u64);
        let portion = retries.run(|| client.get_range(&path, &range).map_err(resumable))?;
        writer.push(&portion).map_err(|error| CommandError::Broken(error.to_string()))?;
        to.write_all(&portion).map_err(&unwritable)?;
        bar.inc(portion.len() as u64);
        from += portion.len() as u64;
    }
    to.flush().map_err(&unwritable)?;
    bar.finish_and_clear();
    match writer.finish().0.to_string() == object.id {
        true => Ok(()),
        false => Err(CommandError::Broken("the received content does not belong to this id".to_owned())),
    }
}

fn list(arguments: &ListArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let mut path = format!("/v1/grit/objects?limit={}", arguments.limit);
    if let Some(after) = &arguments.after {
        // A prefix sorts before the ids that begin with it. Padding it with `f` makes the list skip all these ids.
        path += &format!("&after={after:f<64}");
    }
    let (value, Page { objects, next }) = read::<Page>(&client, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    show(&objects, output);
    if let Some(next) = next {
        output.note(&format!("there may be more: `--after {next}`"));
    }
    Ok(())
}

fn stat(arguments: &ObjectArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let object = find(&client, &arguments.id)?;
    if output.is_json() {
        output.json(&json!(object));
    } else {
        show(&[object], output);
    }
    Ok(())
}

fn set_pin(arguments: &ObjectArguments, change: &str, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let object = find(&client, &arguments.id)?;
    let value = client.post_repeatable(&path_of(&object.id, &format!("/{change}")), JSON, b"")?;
    if output.is_json() {
        output.json(&value);
    } else {
        show(&[typed(&value)?], output);
    }
    Ok(())
}

fn show(objects: &[Found], output: &Output) {
    let row = |object: &Found| {
        let expires = object.expires_unix_ms.map_or_else(|| "never".to_owned(), time);
        let pinned = if object.pinned { "yes" } else { "no" }.to_owned();
        let (refs, attachments) = (object.refs.to_string(), object.attachments.to_string());
        [object.id.clone(), object.bytes.to_string(), pinned, refs, attachments, expires]
    };
    let header = ["id", "bytes", "pinned", "refs", "attachments", "expires"];
    output.table(header, objects.iter().map(row).collect());
}

/// Creates a progress bar, which is visible only on a terminal.
fn progress(bytes: u64) -> ProgressBar {
    let bar = ProgressBar::new(bytes);
    let form = match bytes {
        0 => "{bytes}, {bytes_per_sec}, {elapsed}",
        _ => "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    };
    bar.set_style(ProgressStyle::with_template(form).expect("the form of the bar is valid"));
    bar
}
