//! Test scenarios for `undo` in which the accident involves several sessions, several kinds of change, or new znodes.
//! Each passes if following the command's output restores the state before the accident (`due`).

use super::*;
use crate::answers::LastAccident;

type State = BTreeMap<String, Content>;

fn before_the_accident(seed: u64) -> (Story, Vec<String>, State, Zxid) {
    let (mut s, parents) = installed(seed);
    (0..s.rng.below(8)).for_each(|_| s.work(&parents, true));
    s.server.time += 11_000;
    let (state, zxid) = (s.living.clone(), Zxid(s.server.zxid));
    (s, parents, state, zxid)
}

fn take_back(s: &mut Story, selection: Selection) {
    s.carry_out(&inverse(&s.server.source(), "/app", selection, &Force::Normal));
}

/// Acts as an operator who knows that the accident began after `began`, and uses only what the command shows.
fn recover(mut s: Story, seed: u64, due: &State, began: Zxid, is_one_session: bool) -> Result<Ending, String> {
    let found: LastAccident = s.server.source().last_accident(&at("/app"), None).unwrap();
    let wrong = |s: &Story, why: &str| Err(format!("seed {seed}: {why}\n{}\n{found:?}", s.log.join("\n")));
    if found.accident.as_ref().is_some_and(|only| only.first <= began) {
        return wrong(&s, "an intended change is the only candidate");
    }
    let ending = if found.accident.is_some() { Ending::Right } else { Ending::Asked };
    if is_one_session {
        let mut offered = found.session_choices().into_iter().chain(found.runs().map(Accident::group));
        let Some(answer) = offered.find(|it| it.selection.session == CULPRIT && it.selection.through > began) else {
            return wrong(&s, "the list lacks the session");
        };
        take_back(&mut s, answer.selection);
    } else {
        if found.before.map(|it| it.0) != Some(began) && found.runs().all(|it| it.selection.after != began) {
            return wrong(&s, "the list lacks the moment");
        }
        let source = s.server.source();
        s.carry_out(&undo::plan(&state(&source, "/app", began), &state(&source, "/app", source.through)));
    }
    if s.living == *due { Ok(ending) } else { wrong(&s, &format!("found {:?}\ndue   {due:?}", s.living)) }
}

/// A recursive delete fails, because a client has just registered, and is repeated.
pub(super) fn repeated_deletion(seed: u64) -> Result<Ending, String> {
    let (mut s, parents, due, began) = before_the_accident(seed);
    let mut session = CULPRIT;
    for attempt in (0..2 + s.rng.below(2)).rev() {
        let survivors = if attempt == 0 { 0 } else { 1 + s.rng.below(3) as usize };
        let doomed = Vec::from_iter(s.living.keys().skip(survivors).cloned());
        doomed.iter().rev().for_each(|it| s.delete(session, it));
        if attempt > 0 && s.rng.chance(500) {
            let parent = s.rng.pick(&parents).clone();
            s.lock(APPLICATION, &parent);
        }
        s.server.time += *s.rng.pick(&[100, 3_000, 12_000, 120_000]);
        session = if s.rng.chance(300) { session } else { SessionId(100 + s.server.zxid) };
    }
    recover(s, seed, &due, began, false)
}

fn add(s: &mut Story, parents: &[String]) {
    let path = format!("{}/added{}x", s.rng.pick(parents), s.server.zxid);
    s.create(CULPRIT, &path, (s.fresh_value(), OPEN), false);
}

/// The accident adds znodes. Meanwhile the application takes locks and adds jobs, which must stay.
pub(super) fn added_znodes(seed: u64) -> Result<Ending, String> {
    let (mut s, parents, mut due, began) = before_the_accident(seed);
    for _ in 0..=s.rng.below(10) {
        add(&mut s, &parents);
        if s.rng.chance(300) {
            let (job, content) = (format!("/app/job-{:010}", s.server.zxid), (s.fresh_value(), OPEN));
            s.lock(APPLICATION, "/app");
            s.create(APPLICATION, &job, content.clone(), false);
            due.insert(job, content);
        }
    }
    recover(s, seed, &due, began, true)
}

/// One session sets, deletes and creates znodes, in any order.
pub(super) fn deployment(seed: u64) -> Result<Ending, String> {
    let (mut s, parents, due, began) = before_the_accident(seed);
    let first = s.rng.below(3);
    for step in first..first + 3 {
        match step % 3 {
            0 => s.set(CULPRIT, "/app/a", b"wrong".to_vec()),
            1 => due.keys().rev().filter(|it| it.starts_with("/app/d")).for_each(|it| s.delete(CULPRIT, it)),
            _ => add(&mut s, &parents[..4]),
        }
    }
    recover(s, seed, &due, began, true)
}

/// Each command has a session of its own.
pub(super) fn shell_loop(seed: u64) -> Result<Ending, String> {
    let (mut s, _, due, began) = before_the_accident(seed);
    let deletes = s.rng.chance(500);
    for path in due.keys().rev() {
        let session = SessionId(100 + s.server.zxid);
        if deletes { s.delete(session, path) } else { s.set(session, path, b"wrong".to_vec()) }
    }
    recover(s, seed, &due, began, false)
}
