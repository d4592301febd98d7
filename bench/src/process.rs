//! A node of the benchmarks in its own process. This module has the code for both processes: the one that
//! controls the node, and the child that runs it.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use gritmesh_store_rocksdb::Written;

use crate::load;
use crate::member::{Member, MemberConfig, TransferResult, text};
use crate::role::{self, Role};

/// A member in its own process.
#[derive(Debug)]
pub(crate) struct Process {
    role: Role,
    config: MemberConfig,
    /// The member's id.
    pub(crate) node_id: String,
}

impl Process {
    pub(crate) fn start(mut config: MemberConfig) -> Result<Self> {
        let (data, listen) = (config.data.display().to_string(), config.listen.to_string());
        let (shards, weight) = (config.shards.to_string(), config.weight.to_string());
        let (kept, seeds) = (config.kept.unwrap_or_default().as_secs().to_string(), config.seeds.join(","));
        let role = Role::start("member", &[&data, &listen, &shards, &weight, &kept, &seeds])?;
        let (address, node_id) = role.line.split_once(' ').context("a member prints its address and key")?;
        config.listen = address.parse()?;
        let node_id = node_id.to_owned();
        Ok(Self { role, config, node_id })
    }

    /// The member's address.
    pub(crate) fn address(&self) -> String {
        self.config.listen.to_string()
    }

    pub(crate) fn id(&self) -> u32 {
        self.role.id()
    }

    /// Kills the process. The returned configuration can start it again.
    pub(crate) fn kill(self) -> MemberConfig {
        self.config
    }

    pub(crate) fn ready(&mut self) -> Result<()> {
        self.role.ask("ready").map(drop)
    }

    pub(crate) fn written(&mut self) -> Result<Written> {
        let [log, flush, compaction] = numbers(&self.role.ask("written")?)?;
        Ok(Written { log: log as u64, flush: flush as u64, compaction: compaction as u64 })
    }

    /// See [`Member::live_bytes`].
    pub(crate) fn live_bytes(&mut self) -> Result<f64> {
        let [bytes] = numbers(&self.role.ask("live")?)?;
        Ok(bytes)
    }

    /// See [`Member::fill`].
    pub(crate) fn fill(&mut self, from: usize, count: usize, bytes: usize) -> Result<f64> {
        let [rate] = numbers(&self.role.ask(&format!("fill {from} {count} {bytes}"))?)?;
        Ok(rate)
    }

    /// Calls an actor so that it commits one step. Returns how many steps the actor has made in total.
    pub(crate) fn put(&mut self, id: &str) -> Result<f64> {
        let [writes] = numbers(&self.role.ask(&format!("put {id}"))?)?;
        Ok(writes)
    }

    /// See [`Member::transferred`].
    pub(crate) fn transferred(&mut self, calls: bool) -> Result<TransferResult> {
        let command = if calls { "transferred calling" } else { "transferred" };
        let [bytes, seconds, busy_p50, busy_p99, quiet_p50, quiet_p99] = numbers(&self.role.ask(command)?)?;
        Ok(TransferResult { bytes, seconds, busy: [busy_p50, busy_p99], quiet: [quiet_p50, quiet_p99] })
    }
}

/// User and system time of a process, in hundredths of a second.
pub(crate) fn cpu_ticks(process: u32) -> Result<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The name in brackets may contain any character. After it, the twelfth and thirteenth fields are the
    // user and the system time.
    let (_, counters) = counters.rsplit_once(')').context("the counters follow the name")?;
    let times: Result<Vec<u64>, _> = counters.split_whitespace().skip(11).take(2).map(str::parse).collect();
    Ok(times?.iter().sum())
}

pub(crate) fn cpu_seconds(process: u32) -> Result<f64> {
    Ok(cpu_ticks(process)? as f64 / 100.0)
}

fn numbers<const N: usize>(line: &str) -> Result<[f64; N]> {
    let numbers: Result<Vec<f64>, _> = line.split_whitespace().map(str::parse).collect();
    let numbers = numbers.with_context(|| line.to_owned())?;
    numbers.try_into().map_err(|numbers| anyhow::anyhow!("{N} numbers were expected, not {numbers:?}"))
}

/// Runs the child process: a member that executes commands.
pub(crate) fn serve(arguments: &[String]) -> Result<()> {
    let [data, listen, shards, weight, kept, seeds] = arguments else {
        bail!("a member takes six arguments")
    };
    let config = MemberConfig {
        data: data.into(),
        listen: listen.parse()?,
        seeds: seeds.split(',').filter(|seed| !seed.is_empty()).map(str::to_owned).collect(),
        shards: shards.parse()?,
        weight: weight.parse()?,
        kept: Some(Duration::from_secs(kept.parse()?)).filter(|kept| !kept.is_zero()),
    };
    let runtime = load::runtime()?;
    let member = runtime.block_on(Member::start(config))?;
    println!("{} {}", member.address, member.core.info().node_id);
    role::answer_commands(|command| runtime.block_on(execute(&member, command)))
}

async fn execute(member: &Member, command: &str) -> Result<String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    match words.as_slice() {
        ["ready"] => member.ready().await.map(|()| "ready".to_owned()),
        ["written"] => {
            let Written { log, flush, compaction } = member.written();
            Ok(format!("{log} {flush} {compaction}"))
        }
        ["live"] => Ok(member.live_bytes()?.to_string()),
        ["fill", from, count, bytes] => {
            Ok(member.fill(from.parse()?, count.parse()?, bytes.parse()?).await?.to_string())
        }
        ["put", id] => Ok(member.record(id).put(text(100, 0)).await?.to_string()),
        ["transferred", calling @ ..] => {
            let TransferResult { bytes, seconds, busy, quiet } =
                member.transferred(!calling.is_empty()).await?;
            Ok(format!("{bytes} {seconds} {} {} {} {}", busy[0], busy[1], quiet[0], quiet[1]))
        }
        _ => bail!("unknown command: {command}"),
    }
}
