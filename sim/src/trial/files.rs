//! The files about a failed run: the page that shows it, and the options that repeat it.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use super::definition::Trial;
use crate::options_file::{Overrides, read, save};
use crate::run::RunOptions;

/// The name of the folder for the files. It is inside the folder of the build profile, such as `target/debug`.
const FOLDER: &str = "gritmesh-sim";

/// The path of a file about one run of a test.
pub(super) fn path(trial: &Trial, seed: &str, extension: &str) -> PathBuf {
    // Cargo puts the programs of tests into `target/debug/build/PACKAGE/HASH/out`.
    let program = env::current_exe().ok();
    let builds = program.as_deref().and_then(|program| program.ancestors().nth(4));
    let profile = builds.filter(|builds| builds.ends_with("build")).and_then(Path::parent);
    let test = format!("{}::{}", trial.module, trial.name).replace("::", ".");
    let folder = profile.map_or_else(env::temp_dir, Path::to_path_buf).join(FOLDER);
    folder.join(format!("{test}-{seed}.{extension}"))
}

/// Writes the options of a run.
pub(super) fn write_options(path: &Path, options: &RunOptions) -> io::Result<()> {
    create_folder(path)?;
    save(options, None, path)
}

/// Writes the HTML page that shows a failed run. Returns its path.
pub(super) fn write_page(trial: &Trial, seed: &str, page: &[u8]) -> io::Result<PathBuf> {
    let path = path(trial, seed, "html");
    create_folder(&path)?;
    fs::write(&path, page)?;
    Ok(path)
}

/// Reads the options of a run.
pub(super) fn read_options(path: &Path) -> Result<RunOptions, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let options = read(&text, &Overrides::default()).map_err(|error| error.to_string())?;
    Ok(RunOptions { file: Some(path.display().to_string()), ..options })
}

/// Creates the folder of a file.
fn create_folder(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}
