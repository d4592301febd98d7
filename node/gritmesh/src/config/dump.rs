//! Prints settings as a TOML file, with an explanation for each key.

use std::fmt::Write;

use super::settings::Settings;
use super::units::Size;

impl Settings {
    /// Returns the keys whose values differ between two sets of settings. Ignores changes of secret texts.
    pub(crate) fn differing(&self, other: &Self) -> Vec<String> {
        let (ours, theirs) = (self.entries(), other.entries());
        let changed = ours.iter().filter(|entry| !theirs.contains(entry));
        let added = theirs.iter().filter(|(key, _)| ours.iter().all(|(known, _)| known != key));
        changed.chain(added).map(|(key, _)| key.clone()).collect()
    }

    /// Returns each key with its value, in the order of the TOML file.
    fn entries(&self) -> Vec<(String, String)> {
        let (toml, mut section, mut entries) = (self.to_toml(), String::new(), Vec::new());
        for line in toml.lines().filter(|line| !line.starts_with('#')) {
            if let Some(name) = line.strip_prefix('[') {
                section = format!("{}.", name.trim_end_matches(']'));
            } else if let Some((key, value)) = line.split_once(" = ") {
                entries.push((format!("{section}{key}"), value.to_owned()));
            }
        }
        entries
    }

    /// Returns the settings as a TOML file. Secret texts are redacted. Loading the file restores all other
    /// settings.
    pub fn to_toml(&self) -> String {
        let mut toml = self.addresses_toml();
        toml.push_str(&self.node_toml());
        toml.push_str(&self.timeouts_toml());
        toml.push_str(&self.limits_toml());
        toml.push_str(&self.history_toml());
        toml.push_str(&self.tenants_toml());
        toml
    }

    /// Returns the lines for the addresses of this node and of its seeds.
    fn addresses_toml(&self) -> String {
        let mut toml = String::new();
        let mut line = |comment, key, value| write_line(&mut toml, comment, key, value);
        line("The data directory. Each node needs its own.", "data", quoted(&self.data.to_string_lossy()));
        line(
            "Where to listen for peers, HOST:PORT. Port 0 picks a free port.",
            "listen",
            quoted(&self.listen),
        );
        line("Where to serve HTTP, HOST:PORT, or \"off\".", "http", quoted(&self.http));
        let hosts: Vec<String> = self.http_hosts.iter().map(|host| quoted(&host.to_string())).collect();
        line(
            "Accepted HTTP hosts besides the node's addresses: \"mesh.example.org\", \"*.example.org\", \"*\".",
            "http_hosts",
            format!("[{}]", hosts.join(", ")),
        );
        let proxies: Vec<String> = self.trusted_proxies.iter().map(|it| quoted(&it.to_string())).collect();
        line(
            "Proxies that authenticate HTTP clients and name them in X-Forwarded-User: \"10.0.0.7\", \"10.0.0.0/8\".",
            "trusted_proxies",
            format!("[{}]", proxies.join(", ")),
        );
        line(
            "The host at which others reach this node, if it listens on all addresses. Empty: detected.",
            "advertise",
            quoted(&self.advertise),
        );
        let seeds: Vec<String> = self.seeds.iter().map(|seed| quoted(seed)).collect();
        line(
            "Nodes to join through, HOST:PORT. Every node may have the same list.",
            "seeds",
            format!("[{}]", seeds.join(", ")),
        );
        line(
            "Number of nodes that found the cluster, if the first seed is one DNS name for all of them; 0: unknown.",
            "expect",
            self.expect.to_string(),
        );
        toml
    }

    /// Returns the lines for the node's identity, its secrets and its log.
    fn node_toml(&self) -> String {
        let mut toml = String::new();
        let mut line = |comment, key, value| write_line(&mut toml, comment, key, value);
        line(
            "The name of the cluster. Nodes with different names refuse each other.",
            "cluster",
            quoted(&self.cluster),
        );
        line(
            "The name that commands show for the node. Empty: derived from its key.",
            "name",
            quoted(&self.name),
        );
        line("The failure zone.", "zone", quoted(&self.zone));
        line(
            "How many shards the node gets, relative to the weights of other nodes. 0: none.",
            "weight",
            self.weight.to_string(),
        );
        line(
            "The secret of the cluster: a text, \"@FILE\", or a list. The node uses the first and accepts any.",
            "secret",
            self.secrets_shown(),
        );
        line(
            "The token that allows administrative requests from other machines: a text, or \"@FILE\".",
            "token",
            quoted(self.token.redacted()),
        );
        line(
            "Number of engines that share the node's shards. 0: one for every four cores.",
            "engines",
            self.engines.to_string(),
        );
        line("Number of shards of a cluster that this node founds.", "shards", self.shards.to_string());
        line(
            "Which log lines to write: a level, or \"info,gritmesh_core=debug\".",
            "log",
            quoted(self.log.as_str()),
        );
        line(
            "Format of log lines: \"pretty\" or \"json\".",
            "log_format",
            quoted(&self.log_format.to_string()),
        );
        toml
    }

    fn secrets_shown(&self) -> String {
        let shown: Vec<String> = self.secret.iter().map(|secret| quoted(secret.redacted())).collect();
        match &shown[..] {
            [] => quoted(""),
            [secret] => secret.clone(),
            several => format!("[{}]", several.join(", ")),
        }
    }

    fn timeouts_toml(&self) -> String {
        let times = &self.timeouts;
        let text = |time| quoted(&humantime::format_duration(time).to_string());
        format!(
            "\n# Durations: \"500ms\", \"30s\", \"5m\", \"1h 30m\".\n[timeouts]\n\
             # Timeout of calls whose caller sets no deadline.\ncall = {}\n\
             # How long a stopping node still accepts requests, unless no connection is open.\nlame_duck = {}\n\
             # Timeout for moving the shards away from a stopping node. \"0s\": it does not try.\ndrain = {}\n\
             # Timeout of the whole shutdown.\nshutdown = {}\n\
             # How long a node may be stopped or down before other nodes replace its replicas.\nreplace_after = {}\n\
             # How long the node that may found a cluster waits for all other seed nodes. Then a majority is enough.\nfound_after = {}\n\
             # How long an HTTP connection may be idle between two requests, at least a second.\nkeep_alive = {}\n\
             # How long answers under an idempotency key are kept, at least a minute.\nanswers_kept = {}\n\
             # How long actors keep messages that they have refused for good, or \"off\" for forever.\nletters_kept = {}\n\
             # How often the cluster looks for deployed builds that nothing needs, and removes them.\nprune_every = {}\n",
            text(times.call),
            text(times.lame_duck),
            text(times.drain),
            text(times.shutdown),
            text(times.replace_after),
            text(times.found_after),
            text(times.keep_alive),
            text(times.answers_kept),
            times.letters_kept.map_or_else(|| quoted("off"), text),
            text(times.prune_every),
        )
    }

    fn limits_toml(&self) -> String {
        format!(
            "\n[limits]\n# Maximum number of concurrent HTTP requests. Further requests get 503.\nhttp_requests = {}\n\
             # Above 80 % of this memory use, idle actors are passivated early: \"2GiB\", \"auto\" or \"off\".\nmemory = {}\n\
             # How much stored data the node checks for damage in a second, at most, or \"off\".\nscrub = {}\n\
             # How much the node copies in a second to nodes that lack data, at most: \"32MiB\", \"auto\" or \"off\".\ncopy = {}\n\
             # Maximum size of all large objects of one tenant, or \"off\".\ntenant_objects = {}\n\
             # How many points, each about one instruction, a handler of a deployed module may use. A million take about 2 ms.\nguest_points = {}\n\
             # How much memory a handler of a deployed module may use.\nguest_memory = {}\n",
            self.limits.http_requests,
            quoted(&self.limits.memory.to_string()),
            size_or_off(self.limits.scrub),
            quoted(&self.limits.copy.to_string()),
            size_or_off(self.limits.tenant_objects),
            self.limits.guest_points,
            quoted(&self.limits.guest_memory.to_string()),
        )
    }

    fn history_toml(&self) -> String {
        let off = || quoted("off");
        let age = |age| quoted(&humantime::format_duration(age).to_string());
        format!(
            "\n# How much of its history an actor keeps, unless its type says otherwise.\n[history]\n\
             # Number of steps, or \"off\" for any number.\nsteps = {}\n\
             # How long a step is kept, or \"off\" for forever.\nage = {}\n\
             # Whether the node deletes nothing, and only logs how much it would delete.\ndry_run = {}\n",
            self.history.steps.map_or_else(off, |steps| steps.to_string()),
            self.history.age.map_or_else(off, age),
            self.history.dry_run,
        )
    }

    /// Returns a section for each tenant whose histories have limits of their own.
    fn tenants_toml(&self) -> String {
        let mut toml = String::new();
        for (tenant, limits) in &self.history.tenants {
            writeln!(toml, "\n[history.tenants.{}]", quoted(tenant))
                .expect("writing to a string does not fail");
            if let Some(steps) = limits.steps {
                write_line(&mut toml, "Number of steps in this tenant.", "steps", steps.to_string());
            }
            if let Some(age) = limits.age {
                let age = quoted(&humantime::format_duration(age).to_string());
                write_line(&mut toml, "How long a step is kept in this tenant.", "age", age);
            }
        }
        toml
    }
}

fn size_or_off(size: Option<Size>) -> String {
    quoted(&size.map_or_else(|| "off".to_owned(), |size| size.to_string()))
}

fn write_line(toml: &mut String, comment: &str, key: &str, value: String) {
    writeln!(toml, "# {comment}\n{key} = {value}").expect("writing to a string does not fail");
}

/// Formats a text as a TOML string. It uses JSON's escapes, which are valid in TOML, and also escapes all unprintable
/// characters.
fn quoted(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    let mut quoted = String::with_capacity(json.len());
    for c in json.chars() {
        // `escape_debug` returns a single character for everything printable, in any alphabet.
        match c == '\u{7f}' || (!c.is_ascii() && c.escape_debug().len() > 1) {
            true => write!(quoted, "\\U{:08x}", u32::from(c)).expect("writing to a string does not fail"),
            false => quoted.push(c),
        }
    }
    quoted
}
