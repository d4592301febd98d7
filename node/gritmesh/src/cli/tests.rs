use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;
use crate::cli::arguments::MessageArguments;
use crate::config::SecretString;

fn each(command: &clap::Command, check: &mut impl FnMut(&clap::Command)) {
    check(command);
    command.get_subcommands().for_each(|verb| each(verb, check));
}

fn parsed(line: &str) -> Result<Cli, clap::Error> {
    let matches = command("gritmesh", &[]).try_get_matches_from(line.split(' '))?;
    Cli::from_arg_matches(&matches)
}

fn message(line: &str) -> MessageArguments {
    match parsed(line).unwrap().verb {
        Verb::Call(arguments) => arguments.message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_command_line_is_consistent() {
    command("gritmesh", &[]).debug_assert();
}

#[test]
fn every_command_has_an_example_under_the_programs_name() {
    let mut command = command("cart", &[]);
    command.build();
    let mut commands = 0;
    each(&command, &mut |verb| {
        if verb.get_name() == "help" || verb.get_bin_name().is_some_and(|name| name.contains(" help")) {
            return;
        }
        commands += 1;
        let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.contains("Examples:\n  cart "), "`{}`: {help}", verb.get_name());
        assert!(!help.contains("\n  gritmesh "), "{help}");
    });
    assert!(commands > 12, "{commands}");
}

#[test]
fn only_the_stock_binary_suggests_a_call_to_a_counter() {
    let help = |name: &str| command(name, &[]).get_after_help().unwrap().to_string();
    assert!(help("gritmesh").contains("gritmesh call counter/alice add 5"));
    let help = help("cart");
    assert!(help.contains("cart call TYPE/ID METHOD ARGS") && !help.contains("counter"), "{help}");
}

#[test]
fn arguments_are_json_or_strings() {
    let values = |line| call::body(&message(line)).unwrap().to_string();
    assert_eq!(values("gritmesh call counter/a add 5"), "[5]");
    assert_eq!(values("gritmesh call counter/a add -5"), "[-5]");
    assert_eq!(
        values("gritmesh call a/b m bob \"bob\" {\"a\":1} [1] null true -- -x"),
        r#"["bob","bob",{"a":1},[1],null,true,"-x"]"#
    );
    assert_eq!(values("gritmesh call counter/a get --node h:1 -o json"), "[]");
    assert_eq!(values("gritmesh call a/b m --arg to=x=y --arg n=-5"), r#"{"n":-5,"to":"x=y"}"#);
}

#[test]
fn an_argument_has_one_name_and_one_value() {
    let twice = call::body(&message("gritmesh call a/b m --arg n=1 --arg n=2"));
    assert!(matches!(twice, Err(output::CommandError::Usage(_))), "{twice:?}");
    for bad in ["--arg n", "--arg =5", "7 --arg n=5"] {
        assert!(parsed(&format!("gritmesh call a/b m {bad}")).is_err(), "{bad}");
    }
}

#[test]
fn addresses_are_checked_and_encoded() {
    let path = |text| {
        let arguments = message(text);
        call::path("call", &arguments.subject.address().unwrap(), &arguments.method)
    };
    assert_eq!(path("gritmesh call acme:counter/a/b%é add"), "/v1/call/counter/a%2Fb%25%C3%A9/add");
    assert_eq!(message("gritmesh call acme:counter/a add").subject.address().unwrap().tenant(), "acme");
    let error = parsed("gritmesh call counter add 5").unwrap_err();
    assert_eq!(error.exit_code(), 2);
    assert!(error.to_string().contains("`type/id`"), "{error}");
}

#[test]
fn the_tenant_is_part_of_the_address_or_a_flag() {
    let address = |line: &str| message(line).subject.address().map(|address| address.to_string());
    let is = |line, expected: &str| assert_eq!(address(line).unwrap(), expected, "{line}");
    is("gritmesh call counter/a add --tenant acme", "acme:counter/a");
    is("gritmesh call acme:counter/a add --tenant acme", "acme:counter/a");
    is("gritmesh call counter/a add", "counter/a");
    for refused in [
        "other:counter/a add --tenant acme",
        "default:counter/a add --tenant acme",
        "counter/a add --tenant a/b",
    ] {
        let refused = address(&format!("gritmesh call {refused}"));
        assert!(matches!(refused, Err(output::CommandError::Usage(_))), "{refused:?}");
    }
}

#[test]
fn a_ref_in_place_of_an_id_is_explained() {
    let error = parsed("gritmesh grit get releases/latest").unwrap_err().to_string();
    assert!(error.contains("`grit ref get`"), "{error}");
    assert!(parsed("gritmesh grit get 3f9a12c4").is_ok());
}

#[test]
fn a_key_is_printable() {
    let key = |line: &str| match parsed(line).map(|cli| cli.verb) {
        Ok(Verb::Call(arguments)) => arguments.key,
        other => panic!("{other:?}"),
    };
    assert_eq!(key("gritmesh call counter/a add --key invoice-17").as_deref(), Some("invoice-17"));
    for bad in ["", "\u{e9}", "\n", &"x".repeat(1025)] {
        assert!(parsed(&format!("gritmesh call counter/a add --key {bad}")).is_err(), "{bad:?}");
    }
}

#[test]
fn the_arguments_of_a_replay_are_not_rounded() {
    let replay = |with: &str| parsed(&format!("gritmesh actor letters replay a/b outside 7 --with {with}"));
    assert!(replay("[18446744073709551615]").is_ok());
    let error = replay("[18446744073709551617]").unwrap_err().to_string();
    assert!(error.contains("more than 64 bits"), "{error}");
}

#[test]
fn flags_override_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "name = 'file'\nzone = 'file'\n").unwrap();
    let line = format!(
        "gritmesh up --config {} --name flag --seeds a:1,b:2 --weight 3 --secret @x --secret @y --log-format json",
        file.path().display()
    );
    let Verb::Up(arguments) = parsed(&line).unwrap().verb else { panic!("not `up`") };
    let settings = arguments.layers().load().unwrap();
    assert_eq!((settings.name.as_str(), settings.zone.as_str(), settings.weight), ("flag", "file", 3));
    assert_eq!(settings.seeds, ["a:1", "b:2"]);
    assert_eq!(settings.log_format, LogFormat::Json);
    assert_eq!(settings.secret, [SecretString::new("@x"), SecretString::new("@y")]);
}

#[test]
fn an_added_command_is_run_and_keeps_its_own_options() {
    let sim = clap::Command::new("sim").arg(clap::Arg::new("output").short('o'));
    let run = |matches: &ArgMatches| ExitCode::from(matches.get_one::<String>("output").unwrap().len() as u8);
    let app = App::new(crate::samples::register).with(Extra { command: sim, run });
    let code = app.run(["gritmesh", "sim", "-o", "seven.."].map(OsString::from));
    assert_eq!(code, ExitCode::from(7));
}

#[test]
fn completions_use_the_name_of_the_program() {
    let mut script = Vec::new();
    clap_complete::generate(clap_complete::Shell::Bash, &mut command("cart", &[]), "cart", &mut script);
    let script = String::from_utf8(script).unwrap();
    assert!(script.contains("cart__subcmd__up") || script.contains("cart__up"), "{script}");
}

#[test]
fn a_ref_needs_a_name() {
    let words = ["gritmesh", "grit", "ref", "set", "", "0a"];
    let error = command("gritmesh", &[]).try_get_matches_from(words).unwrap_err();
    assert!(error.to_string().contains("cannot be empty"), "{error}");
}

/// Serves every request with the same document. Returns the address.
fn serve(document: serde_json::Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, body) = (listener.local_addr().unwrap().to_string(), document.to_string());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut length) = (BufReader::new(stream.unwrap()), 0);
            for line in stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()) {
                if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap();
                }
            }
            stream.read_exact(&mut vec![0; length]).unwrap();
            let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    address
}

#[test]
fn a_push_fails_if_its_build_is_refused_after_the_load() {
    let folder = tempfile::tempdir().unwrap();
    let module = folder.path().join("cart.wasm");
    std::fs::write(&module, b"\0asm\x01\0\0\0").unwrap();
    for (detail, exit) in [("", 0), ("another build is current", 1)] {
        let node = serve(serde_json::json!({
            "upload": "u", "missing": [], "build_id": "cart-3-1", "hash": "h", "state": "inactive",
            "ramp_percent": 100, "types": ["cart"], "activated_unix_ms": 1, "detail": detail,
        }));
        let words = ["gritmesh", "deploy", "push", module.to_str().unwrap(), "--node", &node];
        let app = App::new(|builder: NodeBuilder| builder);
        assert_eq!(app.run(words.into_iter().map(OsString::from)), ExitCode::from(exit), "{detail}");
    }
}
