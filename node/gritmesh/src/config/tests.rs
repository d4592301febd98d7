use std::path::Path;
use std::time::Duration;

use super::*;
use crate::secrets::read_secrets;

fn toml(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(std::ffi::OsString, std::ffi::OsString)> {
    pairs.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

#[test]
fn later_layers_override_earlier_ones() {
    let file = toml("name = 'file'\nzone = 'file'\nweight = 2\n[timeouts]\ncall = '1s'\ndrain = '2s'\n");
    let settings = Layers::new()
        .file(Some(file.path()))
        .environment(variables(&[
            ("GRITMESH_NAME", "environment"),
            ("GRITMESH_TIMEOUTS__CALL", "3s"),
            ("GRITMESH_SEEDS", "a:1, b:2"),
            ("GRITMESH_NODE", "not a setting"),
            ("GRITMESH_SEED", "not a setting"),
            ("OTHER_NAME", "not ours"),
        ]))
        .flag("name", Some("flag"))
        .flag("zone", None::<String>)
        .load()
        .unwrap();
    assert_eq!((settings.name.as_str(), settings.zone.as_str()), ("flag", "file"));
    assert_eq!(settings.weight, 2);
    assert_eq!(settings.seeds, ["a:1", "b:2"]);
    assert_eq!(settings.timeouts.call, Duration::from_secs(3));
    assert_eq!(settings.timeouts.drain, Duration::from_secs(2));
    assert_eq!(settings.timeouts.shutdown, Timeouts::default().shutdown);
}

#[test]
fn strings_that_look_like_numbers_stay_strings() {
    let variables = variables(&[("GRITMESH_TOKEN", "007"), ("GRITMESH_SECRET", "1234567890123456789")]);
    let settings = Layers::new().environment(variables).load().unwrap();
    assert_eq!(settings.token.reveal().unwrap().as_deref(), Some("007"));
    assert_eq!(read_secrets(&settings).unwrap(), ["1234567890123456789"]);
    let file = toml("name = 12\nsecret = '@nowhere'\n");
    let settings = Layers::new().file(Some(file.path())).load().unwrap();
    assert_eq!(settings.name, "12");
    assert!(read_secrets(&settings).is_err());
    let file = toml("secret = ['the first of two secrets', '@nowhere']\n");
    let settings = Layers::new().file(Some(file.path())).load().unwrap();
    assert_eq!(settings.secret, ["the first of two secrets", "@nowhere"].map(SecretString::new));
}

#[test]
fn errors_about_unknown_keys_name_the_layer() {
    let error = |layers: Layers| layers.load().unwrap_err().to_string();
    let file = toml("[timeouts]\nkall = '1s'\n");
    let text = error(Layers::new().file(Some(file.path())));
    assert!(text.starts_with("file ") && text.contains("`timeouts.kall`"), "{text}");
    let text = error(Layers::new().environment(variables(&[("GRITMESH_NAEM", "x")])));
    assert!(text.starts_with("environment variable GRITMESH_NAEM: `naem`: no such setting"), "{text}");
    let text = error(Layers::new().environment(variables(&[("GRITMESH_LIMITS__X", "x")])));
    assert!(text.contains("`limits.x`"), "{text}");
}

#[test]
fn errors_about_wrong_values_name_the_layer() {
    let error = |layers: Layers| layers.load().unwrap_err().to_string();
    let text = error(Layers::new().flag("weight", Some("heavy")));
    assert!(text.starts_with("flag --weight: `weight`: "), "{text}");
    let text = error(Layers::new().environment(variables(&[("GRITMESH_TIMEOUTS__CALL", "30")])));
    assert!(text.contains("GRITMESH_TIMEOUTS__CALL") && text.contains("`500ms`"), "{text}");
    let file = toml("[limits]\nmemory = 'much'\n");
    let text = error(Layers::new().file(Some(file.path())));
    assert!(text.contains("`limits.memory`") && text.contains("512MiB"), "{text}");
    let file = toml("listen = [\n");
    let text = error(Layers::new().file(Some(file.path())));
    assert!(!text.contains('\n') && text.contains("line"), "{text}");
    let text = error(Layers::new().file(Some(Path::new("no/such/file.toml"))));
    assert!(text.contains("cannot read the configuration file no/such/file.toml"), "{text}");
}

#[test]
fn errors_about_values_out_of_range_name_the_range() {
    let error = |layers: Layers| layers.load().unwrap_err().to_string();
    let file = toml("[limits]\nhttp_requests = 0\n");
    let text = error(Layers::new().file(Some(file.path())));
    assert!(text.starts_with("file "), "{text}");
    assert!(text.ends_with("`limits.http_requests` is 0: 1 to 1000000 are allowed"), "{text}");
    for (key, value, says) in [
        ("timeouts.call", "0s", "`timeouts.call` is 0s: 1ms to 1day are allowed"),
        ("timeouts.call", "2days", "1ms to 1day"),
        ("timeouts.shutdown", "0s", "`timeouts.shutdown` is 0s"),
        ("timeouts.lame_duck", "2h", "0s to 1h"),
        ("timeouts.answers_kept", "1s", "`timeouts.answers_kept` is 1s: 1m to 1year"),
        ("limits.memory", "1MiB", "`limits.memory` is 1MiB: 16MiB to "),
        ("limits.copy", "1KiB", "`limits.copy` is 1KiB: 1MiB to "),
        ("limits.guest_points", "7", "`limits.guest_points` is 7: 100000 to "),
        ("limits.guest_memory", "8GiB", "`limits.guest_memory` is 8GiB: 1MiB to 4GiB"),
        ("timeouts.prune_every", "0s", "`timeouts.prune_every` is 0s: 1s to 1h"),
        ("timeouts.letters_kept", "0s", "`timeouts.letters_kept` is 0s: 1h to 100years "),
        ("engines", "1000000", "`engines` is 1000000: 0 to 64"),
        ("shards", "0", "`shards` is 0: 1 to "),
        ("history.steps", "0", "`history.steps` is 0: 1 to 1000000000000 "),
        ("history.age", "500ms", "`history.age` is 500ms: 1s to 100years "),
    ] {
        let text = error(Layers::new().flag(key, Some(value)));
        assert!(text.starts_with("flag --") && text.contains(says), "{text}");
    }
    for (key, value) in [
        ("timeouts.drain", "0s"),
        ("timeouts.lame_duck", "0s"),
        ("limits.memory", "off"),
        ("limits.scrub", "off"),
        ("limits.copy", "auto"),
        ("limits.copy", "off"),
        ("limits.copy", "64MiB"),
        ("limits.tenant_objects", "0"),
        ("timeouts.letters_kept", "off"),
        ("timeouts.letters_kept", "30days"),
        ("history.steps", "off"),
        ("history.age", "off"),
        ("history.age", "1m"),
    ] {
        assert!(Layers::new().flag(key, Some(value)).load().is_ok(), "{key}");
    }
}

#[test]
fn the_limits_of_a_tenant_come_from_all_layers() {
    let file = toml("[history.tenants.trial]\nsteps = 100\n");
    let variables = variables(&[("GRITMESH_HISTORY__TENANTS__TRIAL__AGE", "1h")]);
    let settings = Layers::new().file(Some(file.path())).environment(variables).load().unwrap();
    let trial = TenantHistory { steps: Some(100), age: Some(Duration::from_secs(3600)) };
    assert_eq!(settings.history.tenants["trial"], trial);
    let keys = ["history.tenants.\"trial\".steps", "history.tenants.\"trial\".age"];
    assert_eq!(Settings::default().differing(&settings), keys);
    assert_eq!(settings.differing(&Settings::default()), keys);
}

#[test]
fn wrong_limits_of_a_tenant_are_refused() {
    for (line, says) in [
        ("a.steps = 0", "`history.tenants.a.steps` is 0: 1 to 10000 are allowed"),
        ("a.steps = 10001", "`history.tenants.a.steps` is 10001: 1 to 10000 are allowed"),
        ("a.age = '0s'", "`history.tenants.a.age` is 0s: 1s to 30days are allowed"),
        ("a.age = '60days'", "1s to 30days are allowed"),
        ("a.age = 30", "`history.tenants.a.age`: `30` is not a duration"),
        ("a.steps = 'off'", "`history.tenants.a.steps`: cannot be `off`"),
        ("a.dry_run = true", "`history.tenants.a.dry_run`: no such setting; there are steps, age"),
        ("'a b'.steps = 1", "`history.tenants.a b`: the tenant must not contain ' '"),
    ] {
        let file = toml(&format!("[history.tenants]\n{line}\n"));
        let text = Layers::new().file(Some(file.path())).load().unwrap_err().to_string();
        assert!(text.starts_with("file ") && text.contains(says), "{text}");
    }
}

#[test]
fn unprintable_names_are_refused() {
    for key in ["name", "zone", "cluster"] {
        let load = |value: &str| Layers::new().flag(key, Some(value)).load();
        for (bad, shown) in [("a\u{1b}[2J", "'\\u{1b}'"), ("a\u{202e}", "'\\u{202e}'"), ("a\nb", "'\\n'")] {
            let text = load(bad).unwrap_err().to_string();
            let says = format!("flag --{key}: `{key}` has the character {shown}: names may have");
            assert!(text.starts_with(&says), "{text}");
        }
        assert!(load("Straße 中 é").is_ok());
    }
}

#[test]
fn names_that_are_too_long_for_a_start_are_refused() {
    for (key, most) in [("name", 64), ("zone", 64), ("cluster", 255)] {
        let load = |value: &str| Layers::new().flag(key, Some(value)).load();
        assert!(load(&"x".repeat(most)).is_ok(), "{key}");
        let text = load(&"x".repeat(most + 1)).unwrap_err().to_string();
        assert!(text.ends_with(&format!("0 bytes to {most} bytes are allowed")), "{text}");
    }
}

#[test]
fn too_many_seeds_are_refused() {
    let check = |count: usize| Settings { seeds: vec!["a:1".into(); count], ..Settings::default() }.check();
    assert_eq!(check(64), Ok(()));
    assert_eq!(check(65).unwrap_err().key(), "seeds");
}

#[test]
fn printed_settings_can_be_read_back() {
    let read = |settings: &Settings| {
        let file = toml(&settings.to_toml());
        Layers::new().file(Some(file.path())).load().unwrap()
    };
    assert_eq!(read(&Settings::default()), Settings::default());
    let other = Settings {
        data: "a \"b\" \\ \u{7f}\u{202e}\u{1b}".into(),
        seeds: vec!["a:1".into(), "b:2".into()],
        http_hosts: vec!["*.example.org".parse().unwrap(), "::1".parse().unwrap()],
        trusted_proxies: vec!["10.0.0.0/8".parse().unwrap(), "::1".parse().unwrap()],
        name: "näme 中".into(),
        weight: 7,
        cluster: "shop".into(),
        secret: ["@file", "@another"].map(SecretString::new).to_vec(),
        log_format: LogFormat::Json,
        timeouts: Timeouts {
            call: Duration::from_millis(1500),
            letters_kept: Some(Duration::from_secs(86_400)),
            prune_every: Duration::from_secs(7),
            replace_after: Duration::from_secs(300),
            ..Timeouts::default()
        },
        limits: Limits {
            memory: MemoryLimit::Bytes(Size(512 << 20)),
            scrub: None,
            copy: CopyLimit::Bytes(Size(3 << 20)),
            tenant_objects: Some(Size(5)),
            guest_points: 1_000_000,
            guest_memory: Size(3 << 20),
            ..Limits::default()
        },
        history: HistorySettings {
            steps: None,
            age: Some(Duration::from_secs(7200)),
            dry_run: true,
            tenants: [
                ("Shop.eu".to_owned(), TenantHistory { steps: Some(5), age: Some(Duration::from_secs(90)) }),
                ("empty".to_owned(), TenantHistory::default()),
            ]
            .into(),
        },
        ..Settings::default()
    };
    assert_eq!(read(&other), other);
}

#[test]
fn the_placeholder_of_a_dump_is_no_secret() {
    let settings = Settings { secret: secret_lines("a real secret of the cluster"), ..Settings::default() };
    let file = toml(&settings.to_toml());
    let loaded = Layers::new().file(Some(file.path())).load().unwrap();
    assert!(matches!(read_secrets(&loaded), Err(crate::start_error::StartError::SecretPlaceholder)));
}

#[test]
fn secrets_are_not_printed() {
    let settings = Settings { secret: vec![SecretString::new("hunter2")], ..Settings::default() };
    for shown in [settings.to_toml(), format!("{settings:?}")] {
        assert!(!shown.contains("hunter2") && shown.contains("redacted"), "{shown}");
    }
    assert_eq!(SecretString::default().reveal().unwrap(), None);
    let file = toml("s3cret\n");
    let from_file = SecretString::new(format!("@{}", file.path().display()));
    assert_eq!(from_file.reveal().unwrap().as_deref(), Some("s3cret"));
}

#[test]
fn differences_are_listed_by_key() {
    let old = Settings::default();
    assert_eq!(old.differing(&old), [""; 0]);
    let timeouts = Timeouts { call: Duration::from_secs(1), ..Timeouts::default() };
    let new = Settings { weight: 2, secret: secret_lines("x"), timeouts, ..Settings::default() };
    assert_eq!(old.differing(&new), ["weight", "secret", "timeouts.call"]);
}

#[test]
fn variables_of_a_service_are_ignored_and_misspelt_settings_are_refused() {
    let of_service = [
        ("GRITMESH_PORT", "tcp://10.0.0.1:8080"),
        ("GRITMESH_SERVICE_HOST", "10.0.0.1"),
        ("GRITMESH_PEERS_PORT_7946_TCP_ADDR", "10.0.0.1"),
    ];
    let layers = Layers::new().environment(variables(&of_service));
    let names: Vec<&str> = layers.ignored().iter().map(String::as_str).collect();
    assert_eq!(names, ["GRITMESH_PEERS_PORT_7946_TCP_ADDR", "GRITMESH_PORT", "GRITMESH_SERVICE_HOST"]);
    assert_eq!(layers.load().unwrap(), Settings::default());
    let misspelt = Layers::new().environment(variables(&[("GRITMESH_PORT", "8080")]));
    assert_eq!(misspelt.ignored(), [""; 0]);
    assert!(misspelt.load().unwrap_err().to_string().contains("GRITMESH_PORT: `port`: no such setting"));
}

#[test]
fn an_unknown_log_level_is_refused_with_its_layer() {
    let error = |layers: Layers| layers.load().unwrap_err().to_string();
    let text = error(Layers::new().flag("log", Some("warning")));
    assert!(text.starts_with("flag --log: `log`: `warning` is not a log level"), "{text}");
    let text = error(Layers::new().environment(variables(&[("GRITMESH_LOG", "INFOO")])));
    assert!(
        text.starts_with("environment variable GRITMESH_LOG: ") && text.contains("info, debug"),
        "{text}"
    );
}

#[test]
fn the_log_format_is_known_even_if_other_settings_are_wrong() {
    let file = toml("log_format = 'json'\nweight = 'heavy'\n");
    let layers = Layers::new().file(Some(file.path()));
    assert_eq!(layers.log_format(), LogFormat::Json);
    assert!(layers.load().is_err());
    let variable = variables(&[("GRITMESH_LOG_FORMAT", "json"), ("GRITMESH_NAEM", "x")]);
    assert_eq!(Layers::new().environment(variable.clone()).log_format(), LogFormat::Json);
    let flag = Layers::new().environment(variable).flag("log_format", Some("pretty"));
    assert_eq!(flag.log_format(), LogFormat::Pretty);
    assert_eq!(Layers::new().file(Some(Path::new("no/such.toml"))).log_format(), LogFormat::Pretty);
    assert_eq!(Layers::new().log_format(), LogFormat::Pretty);
}
