//! `new`: creates a project with a first actor, as a guest in WebAssembly or as a program.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use serde_json::json;

use super::arguments::NewArguments;
use super::output::{CommandError, Output};

/// The template of the actor is ordinary code, which this package's tests compile and run.
#[cfg(test)]
#[expect(unreachable_pub, reason = "the actor is public in the project")]
#[path = "new/actors.txt"]
mod template;

/// The name of the actor in the templates.
const TEMPLATE_TYPE: &str = "Cart";

/// Maximum length of a project's name, which is also used in file names.
const NAME_BYTES_MAX: usize = 64;

/// Names that Cargo or the templates already use.
const TAKEN: [&str; 6] = ["alloc", "core", "gritmesh", "serde", "std", "test"];

/// The target for which guests are compiled.
const TARGET: &str = "wasm32-unknown-unknown";

/// The path of the guest library in a clone of Gritmesh. Any folder that contains this path counts as a clone.
const LIBRARY: &str = "wasm/guest";

/// Creates the project, and prints the next commands.
pub(super) fn create(arguments: &NewArguments, program: &str, output: &Output) -> Result<(), CommandError> {
    let folder = &arguments.folder;
    let name = name_of(folder)?;
    let failed =
        |path: &Path, error: &io::Error| CommandError::Broken(format!("{}: {error}", path.display()));
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
        let reason = format!("{} is not empty: name a folder that does not exist yet", folder.display());
        return Err(CommandError::Usage(reason));
    }
    fs::create_dir_all(folder).map_err(|error| failed(folder, &error))?;
    let library = library(folder, arguments.library.as_deref()).inspect_err(|_| {
        // A failed removal does no harm: the folder is empty, so the next run of the command can use it.
        let _still_there = fs::remove_dir(folder);
    })?;
    fs::create_dir_all(folder.join("src")).map_err(|error| failed(folder, &error))?;
    let files = files(&name, &library, arguments.guest);
    for (file, text) in &files {
        let path = folder.join(file);
        fs::write(&path, text).map_err(|error| failed(&path, &error))?;
    }
    if output.is_json() {
        let files: Vec<&str> = files.iter().map(|(file, _)| *file).collect();
        output.json(&json!({ "name": name, "folder": folder.display().to_string(), "files": files }));
        return Ok(());
    }
    output.line(&format!("{}: a project with the actor `{}`. Go on with", folder.display(), snake(&name)));
    next_steps(folder, &name, program, arguments.guest)
        .iter()
        .for_each(|step| output.line(&format!("  {step}")));
    Ok(())
}

/// The name of the project: the last part of its folder.
fn name_of(folder: &Path) -> Result<String, CommandError> {
    let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
    let fits = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(is_letter)
        && name.len() <= NAME_BYTES_MAX
        && !TAKEN.contains(&name);
    match fits {
        true => Ok(name.to_owned()),
        false => Err(CommandError::Usage(format!(
            "`{name}` cannot be the name of a project: use up to {NAME_BYTES_MAX} lowercase letters, digits, \
             `-` and `_`, beginning with a letter, and none of {}",
            TAKEN.join(", ")
        ))),
    }
}

/// The path from the project to a clone of Gritmesh.
fn library(folder: &Path, given: Option<&Path>) -> Result<String, CommandError> {
    let is_clone = |path: &PathBuf| path.join(LIBRARY).join("Cargo.toml").is_file();
    let project = folder.canonicalize().map_err(|error| CommandError::Broken(error.to_string()))?;
    let found = match given {
        Some(given) => given.canonicalize().ok().filter(is_clone),
        None => {
            let near = project.ancestors().skip(1);
            near.flat_map(|above| [above.to_owned(), above.join("gritmesh")]).find(is_clone)
        }
    };
    let Some(found) = found else {
        let reason = match given {
            Some(given) => format!("{} is no clone of Gritmesh: it has no folder {LIBRARY}", given.display()),
            None => "there is no clone of Gritmesh near the project: name its folder with --library DIR"
                .to_owned(),
        };
        return Err(CommandError::Usage(reason));
    };
    Ok(relative(&project, &found))
}

/// The relative path from one folder to another, in the form for a manifest. `from` and `to` are absolute.
fn relative(from: &Path, to: &Path) -> String {
    let (from, to): (Vec<Component<'_>>, Vec<Component<'_>>) =
        (from.components().collect(), to.components().collect());
    let common = from.iter().zip(&to).take_while(|(from, to)| from == to).count();
    let up = from[common..].iter().map(|_| "..".to_owned());
    let down = to[common..].iter().map(|part| part.as_os_str().to_string_lossy().into_owned());
    up.chain(down).collect::<Vec<_>>().join("/")
}

/// The files of a project with their texts.
fn files(name: &str, library: &str, guest: bool) -> Vec<(&'static str, String)> {
    let (manifest, root, code) = match guest {
        true => (include_str!("new/guest_manifest.txt"), "src/lib.rs", include_str!("new/guest.txt")),
        false => (include_str!("new/native_manifest.txt"), "src/main.rs", include_str!("new/native.txt")),
    };
    let actor = pascal(name);
    let actors = include_str!("new/actors.txt").replace(TEMPLATE_TYPE, &actor);
    let actors = actors.replace("\"cart\"", &format!("\"{}\"", snake(name)));
    let mut files = vec![
        ("Cargo.toml", manifest.replace("{name}", name).replace("{library}", library)),
        (".gitignore", "/target\n".to_owned()),
        (root, code.replace(TEMPLATE_TYPE, &actor)),
        ("src/actors.rs", actors),
    ];
    if guest {
        let module = format!("target/{TARGET}/release/{}.wasm", snake(name));
        files.push(("gritmesh.toml", format!("name = \"{name}\"\nmodule = \"{module}\"\n")));
    }
    files
}

fn next_steps(folder: &Path, name: &str, program: &str, guest: bool) -> Vec<String> {
    let (folder, actor) = (folder.display(), snake(name));
    let call = format!("call {actor}/a add tea 2");
    match guest {
        true => vec![
            format!("cd {folder}"),
            "cargo test".to_owned(),
            format!("rustup target add {TARGET}   # once"),
            format!("cargo build --release --target {TARGET}"),
            format!("{program} deploy push ."),
            format!("{program} {call}"),
        ],
        false => vec![
            format!("cd {folder}"),
            "cargo run -- dev".to_owned(),
            format!("cargo run -- {call}   # in another terminal"),
        ],
    }
}

/// Converts a project's name to the name of a module or an actor type: `chat-room` becomes `chat_room`.
fn snake(name: &str) -> String {
    name.replace('-', "_")
}

/// Converts a project's name to the name of a Rust type: `chat-room` becomes `ChatRoom`.
fn pascal(name: &str) -> String {
    let with_capital = |word: &str| {
        let (first, rest) = word.split_at(word.len().min(1));
        first.to_ascii_uppercase() + rest
    };
    name.split(['-', '_']).map(with_capital).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundle::Bundle;
    use crate::cli::output::Format;
    use crate::config::LogFormat;

    fn arguments(folder: PathBuf, guest: bool) -> NewArguments {
        NewArguments { folder, guest, library: None, format: Format::Json }
    }

    fn create_in(folder: PathBuf, guest: bool) -> Result<(), CommandError> {
        let output = Output::new(Format::Json, LogFormat::Pretty);
        create(&arguments(folder, guest), "gritmesh", &output)
    }

    /// Fakes a clone of Gritmesh by creating the only file that `new` looks for.
    fn make_clone(folder: &Path) {
        let library = folder.join(LIBRARY);
        fs::create_dir_all(&library).unwrap();
        fs::write(library.join("Cargo.toml"), "").unwrap();
    }

    #[test]
    fn a_project_depends_on_the_clone_beside_it() {
        let home = tempfile::tempdir().unwrap();
        let missing = create_in(home.path().join("early"), true);
        assert!(
            matches!(&missing, Err(CommandError::Usage(reason)) if reason.contains("--library")),
            "{missing:?}"
        );
        make_clone(&home.path().join("gritmesh"));
        for (name, guest, file, path) in [
            ("chat-room", true, "src/lib.rs", "../../gritmesh/wasm/guest"),
            ("cart", false, "src/main.rs", "../../gritmesh/node/gritmesh"),
        ] {
            let folder = home.path().join("projects").join(name);
            create_in(folder.clone(), guest).unwrap();
            let read = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
            let manifest = read("Cargo.toml");
            assert!(manifest.contains(&format!("name = \"{name}\"")), "{manifest}");
            assert!(manifest.contains(&format!("path = \"{path}\"")), "{manifest}");
            let actor = format!("actors::{}", pascal(name));
            assert!(read(file).contains(&actor), "{}", read(file));
            assert!(read("src/actors.rs").contains(&format!("pub struct {}", pascal(name))));
            assert_eq!(folder.join("gritmesh.toml").exists(), guest, "only a guest is deployed");
            assert!(create_in(folder, guest).is_err(), "the project is not overwritten");
        }
    }

    #[test]
    fn the_folder_of_a_built_guest_is_a_bundle() {
        let home = tempfile::tempdir().unwrap();
        make_clone(home.path());
        let folder = home.path().join("chat-room");
        create_in(folder.clone(), true).unwrap();
        assert!(Bundle::from_path(&folder).is_err(), "the module is not built yet");
        // Cargo builds the module at this path.
        let built = folder.join("target").join(TARGET).join("release");
        fs::create_dir_all(&built).unwrap();
        fs::write(built.join("chat_room.wasm"), b"\0asm").unwrap();
        let bundle = Bundle::from_path(&folder).unwrap();
        assert_eq!((bundle.name(), bundle.module()), (Some("chat-room"), &b"\0asm"[..]));
    }

    #[test]
    fn names_are_those_that_cargo_accepts() {
        for name in ["Cart", "2cart", "", "core", "a b", "é"] {
            assert!(name_of(Path::new(name)).is_err(), "{name}");
        }
        assert_eq!(name_of(Path::new("shops/chat-room_2/")).unwrap(), "chat-room_2");
        assert_eq!(
            (snake("chat-room"), pascal("chat-room_2")),
            ("chat_room".to_owned(), "ChatRoom2".to_owned())
        );
    }
}
