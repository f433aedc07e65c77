//! Creates and removes the znodes of a benchmark run, and implements `--measure idle-sessions`, `load-znodes` and
//! `first-read`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde_json::json;

use super::abandoned::Servers;
use super::plan::{self, Plan};
use super::session::{self, Opened, Session};
use super::{Run, Workload, endpoint, interrupt, report, system, wire};

/// Creates the benchmark run's root znode, and returns the session for further setup.
pub(crate) fn create_root(args: &Run, root: &str) -> Result<Session, String> {
    let mut session = Session::open(&endpoint::resolve(args)?, 30_000)?;
    // An interrupt must not hide that the znode exists now.
    match session.call(|xid, out| wire::create(out, xid, root, b""))? {
        (0, _) => Ok(session),
        (err, _) => Err(format!("create {root}: {}", wire::error_name(err))),
    }
}

/// Creates the znodes that a workload needs below `root`.
pub(crate) fn prepare(mut session: Session, args: &Run, root: &str, plan: &Plan) -> Result<(), String> {
    let data = plan::value(args.value_bytes);
    if let Plan::Mix(mix) = plan {
        session.pipeline(
            mix.znodes.len() as u64,
            |number, xid, out| {
                let znode = &mix.znodes[number as usize];
                wire::create(out, xid, &znode.path, &znode.data);
            },
            |number, err, _| check_created(&mix.znodes[number as usize].path, err),
        )?;
        return session.close();
    }
    let path = |target: u64| plan::target_path(root, target as usize);
    match args.requests.keys_per_multi {
        Some(creates_per_multi) => {
            create_in_multis(&mut session, args.keys as u64, creates_per_multi.into(), path, &data)?
        }
        None => create_all(&mut session, args.keys as u64, path, &data)?,
    }
    if args.workload == Workload::List {
        let children = args.children as u64;
        let path = |number: u64| {
            format!("{}/c{:05}", plan::target_path(root, (number / children) as usize), number % children)
        };
        create_all(&mut session, args.keys as u64 * children, path, &data)?;
    }
    session.close()
}

/// Deletes the benchmark run's znodes, unless `--keep` is set.
pub(crate) fn clean_up(args: &Run, root: &str) -> Result<(), String> {
    if args.keep {
        return Ok(());
    }
    let mut session = Session::open(&endpoint::resolve(args)?, 30_000)?;
    let mut progress = args.occasional_progress();
    session
        .delete_tree(root, |removed| progress(format_args!("cleaning up: {removed} znodes removed")))
        .map_err(|e| format!("could not remove {root}: {e}"))?;
    session.close()
}

/// Like `clean_up`, with one retry, because the load's closed connections may still count towards the server's limit.
pub(crate) fn clean_up_after_load(args: &Run, root: &str) -> Result<(), String> {
    clean_up(args, root).or_else(|_| {
        std::thread::sleep(super::CLOSE_DELAY);
        clean_up(args, root)
    })
}

pub(crate) fn create_all(
    session: &mut Session,
    count: u64,
    path: impl Fn(u64) -> String,
    data: &[u8],
) -> Result<(), String> {
    session.pipeline(
        count,
        |number, xid, out| wire::create(out, xid, &path(number), data),
        |number, err, _| check_created(&path(number), err),
    )
}

pub(crate) fn create_in_multis(
    session: &mut Session,
    count: u64,
    creates_per_multi: u64,
    path: impl Fn(u64) -> String,
    data: &[u8],
) -> Result<(), String> {
    session.pipeline(
        count.div_ceil(creates_per_multi),
        |multi, xid, out| {
            let mut frame = wire::FrameWriter::request(out, xid, wire::op::MULTI);
            for number in multi * creates_per_multi..count.min((multi + 1) * creates_per_multi) {
                frame = frame.part(&wire::Ask::Create { path: path(number).as_bytes(), data });
            }
            frame.end_of_parts().finish();
        },
        |multi, err, body| {
            let err = if err == 0 { wire::multi_error(body).unwrap_or(0) } else { err };
            check_created(&format!("{} and the others of its multi", path(multi * creates_per_multi)), err)
        },
    )
}

fn check_created(path: &str, err: i32) -> Result<(), String> {
    if err == 0 { interrupt::check() } else { Err(format!("create {path}: {}", wire::error_name(err))) }
}

/// Opens `--connections` sessions, and prints the progress.
pub(crate) fn open_sessions(args: &Run, servers: &Servers) -> Result<Vec<Opened>, String> {
    let (mut progress, all) = (args.occasional_progress(), args.connections());
    session::open_many(servers, all, 60_000, |count| progress(format_args!("{count} of {all} sessions open")))
}

pub(crate) fn require_server_pids(args: &Run) -> Result<&[u32], String> {
    if args.server_pid.is_empty() { Err("this measurement needs --server-pid".into()) } else { Ok(&args.server_pid) }
}

/// Measures the server's memory per idle session.
pub(crate) fn idle_sessions(args: &Run) -> Result<(), String> {
    let pids = require_server_pids(args)?;
    let servers = endpoint::resolve(args)?;
    // Open one session first, so that the server's one-time allocations are not counted.
    Session::open(&servers, 30_000)?.close()?;
    let rss_before = stable_memory(pids)?;
    let start = Instant::now();
    let sessions = open_sessions(args, &servers)?;
    let took = start.elapsed();
    let rss_after = stable_memory(pids)?;
    let open = sessions.len() as f64;
    session::close_all(sessions)?;
    report::print_measure(
        args,
        json!({
            "measure": "idle-sessions",
            "sessions": open,
            "seconds_to_open": took.as_secs_f64(),
            "server_rss_before": rss_before,
            "server_rss_after": rss_after,
            "bytes_per_session": (rss_after as f64 - rss_before as f64) / open,
        }),
    );
    Ok(())
}

/// Resident memory once it no longer changes by more than a thousandth in half a second (at most 10 s).
pub(crate) fn stable_memory(pids: &[u32]) -> Result<u64, String> {
    let mut last = system::resident_bytes(pids)?;
    for _ in 0..20 {
        std::thread::sleep(Duration::from_millis(500));
        let now = system::resident_bytes(pids)?;
        if now.abs_diff(last) * 1000 < now {
            return Ok(now);
        }
        last = now;
    }
    Ok(last)
}

/// Creates `--count` znodes as /root/xxx/yyy, a thousand below each parent, and reports memory.
pub(crate) fn load_znodes(args: &Run) -> Result<(), String> {
    // Memory is measured only with `--server-pid`.
    let rss_before = require_server_pids(args).ok().map(stable_memory).transpose()?;
    let root = args.root();
    let session = create_root(args, &root)?;
    let (result, cleaned) = (fill_root(args, session, &root, rss_before), clean_up_after_load(args, &root));
    report::print_measure(args, result?);
    cleaned
}

fn fill_root(
    args: &Run,
    mut session: Session,
    root: &str,
    rss_before: Option<u64>,
) -> Result<serde_json::Value, String> {
    const FAN_OUT: u64 = 1000;
    let data = plan::value(args.value_bytes);
    let parents = args.count.div_ceil(FAN_OUT);
    let start = Instant::now();
    let mut progress = args.occasional_progress();
    create_all(&mut session, parents, |parent| format!("{root}/{parent:03}"), b"")?;
    let path = |number: u64| format!("{root}/{:03}/{:03}", number / FAN_OUT, number % FAN_OUT);
    // The send times of the unanswered creates. Both closures need them.
    let (send_times, mut slowest) = (RefCell::new(VecDeque::new()), Duration::ZERO);
    session.pipeline(
        args.count,
        |number, xid, out| {
            send_times.borrow_mut().push_back(Instant::now());
            wire::create(out, xid, &path(number), &data);
        },
        |number, err, _| {
            slowest = slowest.max(send_times.borrow_mut().pop_front().expect("a reply has its request").elapsed());
            if number % 1024 == 0 {
                let rate = number as f64 / start.elapsed().as_secs_f64();
                progress(format_args!("{number} of {} znodes created, {rate:.0}/s", args.count));
            }
            if err == 0 { interrupt::check() } else { check_created(&path(number), err) }
        },
    )?;
    let took = start.elapsed().as_secs_f64();
    session.close()?;
    let rss_after = require_server_pids(args).ok().map(stable_memory).transpose()?;
    let mut result = json!({
        "measure": "load-znodes",
        "znodes": args.count,
        "value_bytes": args.value_bytes,
        "seconds": took,
        "creates_per_s": args.count as f64 / took,
        "slowest_create_ms": slowest.as_secs_f64() * 1e3,
        "root": root,
    });
    if let Some((rss_before, rss_after)) = rss_before.zip(rss_after) {
        result["server_rss_before"] = rss_before.into();
        result["server_rss_after"] = rss_after.into();
        result["bytes_per_znode"] = ((rss_after as f64 - rss_before as f64) / args.count as f64).into();
    }
    Ok(result)
}

/// Measures the time until the server grants a session and answers a read.
pub(crate) fn first_read(args: &Run) -> Result<(), String> {
    let took = session::wait_until_served(&endpoint::resolve(args)?, Duration::from_secs(300))?;
    report::print_measure(args, json!({ "measure": "first-read", "ms": took.as_secs_f64() * 1e3 }));
    Ok(())
}
