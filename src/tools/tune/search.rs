//! `tune --search`: tries placements on a running member, and prints the best as lines for zoo.cfg.
//!
//! Each round asks the member for a trial that lasts little longer than the round. So the member returns to its
//! configured placement by itself, whatever happens to this command.

use std::io::{self, IsTerminal};
use std::time::Duration;

use ringkeeper_bench::compare::{search, table};
use ringkeeper_bench::interrupt;
use ringkeeper_bench::probe::Probe;
use ringkeeper_client::{Client, Options};
use ringkeeper_config::CpuSet;
use ringkeeper_config::live_placement::PLACEMENT_KEYS;
use ringkeeper_remote::http;
use ringkeeper_remote::placement::{Candidate, Placements, Trial};
use ringkeeper_sys::{errln, out, random};

use super::fragment::Fragment;
use crate::error::{CommandError, Outcome};
use crate::output::ask;
use crate::signals::with_orderly_interrupt;
use crate::status::sample::{SampleArgs, printable};

/// The unmeasured start of a round, in which the caches of the new CPUs fill.
const SETTLING: Duration = Duration::from_millis(100);
/// How much longer than its round a trial lasts.
const TRIAL_MARGIN: Duration = Duration::from_secs(3);
pub(super) const ROUND_DEFAULT: Duration = Duration::from_millis(500);
/// A reader for each shard, but few enough for the default `maxClientCnxns`.
const READERS_MAX: usize = 16;

struct Member {
    options: Options,
    admin: String,
    placements: Placements,
    /// Tells this search from others.
    id: u64,
}

pub(super) fn run(servers: &SampleArgs, round: Duration, is_confirmed: bool) -> Outcome {
    if round > Duration::from_secs(30) {
        return Err("a round of a search may take at most 30 s; give a shorter --duration".into());
    }
    let member = Member::find(servers)?;
    let Placements { present, shards, candidates } = &member.placements;
    let mut text = Fragment::default();
    text.paragraph(format!("The present placement of {}: {present}", member.admin));
    if candidates.is_empty() {
        text.sentence("No other placement fits the server's CPUs and threads.");
        out!("{text}");
        return Ok(());
    }
    let (variants, total) = (candidates.len() + 1, search::rounds_max(candidates.len() + 1));
    let seconds = (round + SETTLING).mul_f64(total as f64).as_secs();
    errln!("For up to {seconds} s, the threads of {} move between their present placement and these:", member.admin);
    candidates.iter().for_each(|it| errln!("  {}", printable(&it.summary)));
    errln!("Its clients stay connected, but a worse placement slows them. A probe writes to an ephemeral znode.");
    if !is_confirmed {
        confirm()?;
    }
    let mut probe = Probe::open(&member.options, (*shards).clamp(1, READERS_MAX))?;
    let (write_refusal, mut done) = (probe.write_refusal, 0);
    let try_variant = |variant: usize| {
        let candidate = variant.checked_sub(1).map(|at| &candidates[at]);
        member.try_for(candidate, SETTLING + round + TRIAL_MARGIN)?;
        std::thread::sleep(SETTLING);
        let figures = probe.measure(round)?;
        done += 1;
        let summary = printable(candidate.map_or(present, |it| &it.summary));
        errln!("round {done} of at most {total}, {summary}: {}", figures.latencies());
        Ok::<_, String>(figures)
    };
    let unfinished_state = || "the member returns to its placement by itself".to_owned();
    let (outcome, signal) =
        with_orderly_interrupt(interrupt::request, unfinished_state, || search::run(variants, try_variant));
    let ended = member.try_for(None, Duration::ZERO).and(probe.close());
    if let Some(signal) = signal {
        return Err(CommandError::silent(128 + signal as u8));
    }
    report(&mut text, candidates, &outcome?)?;
    if let Some(error) = write_refusal {
        text.paragraph(format!("Only reads were measured, because the server refused the probe's znode: {error}."));
    }
    out!("{text}");
    Ok(ended?)
}

fn confirm() -> Outcome {
    if !io::stdin().is_terminal() {
        return Err("nothing was changed; add --yes to go on".into());
    }
    match ask("Go on? [y/N] ")?.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed".into()),
    }
}

impl Member {
    fn find(servers: &SampleArgs) -> Result<Member, String> {
        let (options, admin, identity) = servers.one_member()?;
        let admin = admin.to_string();
        if identity.placement.is_none() {
            return Err(format!("{admin} cannot move its threads; a search needs a running ringkeeper server"));
        }
        let answer = http::request_logged_in(&options, &admin, "GET", "/placement");
        let placements = answer.and_then(|it| http::parse(&admin, it)).map_err(|it| it.to_string())?;
        let member = Member { options, admin, placements, id: random::seed() };
        member.check_client_port().map(|()| member)
    }

    /// The client port is a guess from the admin port's host. Behind a port forward, another server may answer there.
    fn check_client_port(&self) -> Result<(), String> {
        let client = Client::connect_in_order(&self.options).map_err(|it| it.to_string())?;
        let listed = http::request_logged_in(&self.options, &self.admin, "GET", "/commands/connections")
            .map_err(|it| it.to_string())?;
        let mut connections = ["connections", "secure_connections"].into_iter().flat_map(|key| listed[key].as_array());
        if connections.any(|all| all.iter().any(|it| it["session_id"] == client.status().session.0)) {
            return Ok(());
        }
        Err(format!(
            "{} is not the server whose admin port is {}; name its client port with --server",
            self.options.servers[0], self.admin
        ))
    }

    /// `None` is the configured placement. A `time` of zero ends the search.
    fn try_for(&self, candidate: Option<&Candidate>, time: Duration) -> Result<(), String> {
        let selection = candidate.map(|it| format!("&{}", it.query)).unwrap_or_default();
        let target = format!("/placement/trial?search={}&ms={}{selection}", self.id, time.as_millis());
        let answer = http::request_logged_in(&self.options, &self.admin, "POST", &target);
        let trial: Trial = answer.and_then(|it| http::parse(&self.admin, it)).map_err(|it| it.to_string())?;
        match trial.present == self.placements.present {
            true => Ok(()),
            false => Err("the server's placement was reloaded during the search; search again".to_owned()),
        }
    }
}

fn report(text: &mut Fragment, candidates: &[Candidate], outcome: &search::Outcome) -> Result<(), String> {
    text.paragraph("In a few rounds each, the latency of the other placements was this multiple of the present one:");
    candidates.iter().zip(&outcome.ratios).for_each(|(it, ratio)| text.item(format!("{ratio:5.2}  {}", it.summary)));
    if let Some((variant, findings)) = &outcome.favourite {
        text.paragraph(format!("The favourite, measured again: {}", candidates[variant - 1].summary));
        table(findings, ["favourite", "present"]).into_iter().for_each(|line| text.sentence(line));
    }
    let Some(winner) = outcome.winner().map(|variant| &candidates[variant - 1]) else {
        text.paragraph("None beats the present placement.");
        return Ok(());
    };
    text.paragraph("It wins. The server is back on its present placement. Put this into its zoo.cfg, and send SIGHUP.");
    for (key, value) in &winner.changes {
        // Text from a server becomes a setting only in these forms.
        let is_harmless = |value: &String| value.parse::<bool>().is_ok() || value.parse::<CpuSet>().is_ok();
        let known = PLACEMENT_KEYS.into_iter().find(|known| known == key).filter(|_| value.iter().all(is_harmless));
        match (known.ok_or("the server has proposed an invalid setting")?, value) {
            (key, Some(value)) => text.setting(key, &printable(value)),
            (key, None) => text.sentence(format!("Remove the line with {key}.")),
        }
    }
    Ok(())
}
