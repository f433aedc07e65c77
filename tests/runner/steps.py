"""The steps of each size of test: all that `cargo test` does not run. tests/README.md tells what they prove."""

import os
import random
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import cargo

QUICK, DEFAULT, SYSTEM, NIGHTLY = SIZES = "quick", "default", "system", "nightly"
BOTH = (QUICK, DEFAULT)


@dataclass(frozen=True)
class Step:
    """Runs `commands`, and the programs of the Rust tests `tests`."""

    name: str
    sizes: Sequence[str]
    commands: Sequence[Sequence[str]] = ()
    tests: Sequence[str] = ()
    test_filters: Sequence[str] = ()
    """Selects some of the tests in these programs by name."""
    environment: Mapping[str, str] = field(default_factory=dict)
    needs: Sequence[str] = ()
    """Parts of tests/lib/apache.sh."""
    wants: Sequence[str] = ()
    """Parts that are installed as well. Without them the step skips some checks by itself."""
    needs_server: bool = False
    on_lto: bool = False
    """Its server is the binary that is shipped."""
    runs_alone: bool = False
    """It needs all cores, and runs before the other steps."""
    must_count: bool = True
    """Without a count of cases in its output it has failed."""


def suite(name: str, size: str, command: str, needs: str) -> Step:
    """A program that starts real servers, and ends with a line `NAME: N passed, M failed`."""
    return Step(name, [size], [command.split()], needs=needs.split(), needs_server=True)


def ensemble(name: str, size: str, options: str, needs: str) -> Step:
    return suite(name, size, f"bash tests/ensemble/run.sh --matrix short --parts {options}", f"debian venv jars39 {needs}")


def pytest(name: str, size: str, words: str, needs: str) -> Step:
    return Step(name, [size], [[*PYTEST, *shlex.split(words)]], needs=["venv", *needs.split()], needs_server=True)


PYTEST = [f"{os.environ.get('RINGKEEPER_CACHE', os.path.expanduser('~/.cache/ringkeeper'))}/venv/bin/python", "-m", "pytest"]
LOOM_MANIFEST = ["--manifest-path", "tests/components/loom/Cargo.toml"]
LOOM = [*LOOM_MANIFEST, "--locked", "--target-dir", "target/loom"]
PORCUPINE_MANIFEST = ["--manifest-path", "tests/ensemble/porcupine/Cargo.toml"]
PORCUPINE = [*PORCUPINE_MANIFEST, "--locked", "--target-dir", "target/porcupine"]
RUNNER_TESTS = "tests/runner/test_runner.py"

# Steps begin in this order, so the long ones come first.
STEPS = [
    Step("second-tier", [DEFAULT], [cargo.second_tier("--no-fail-fast")]),
    ensemble("faults", SYSTEM, f"faults --seconds {os.environ.get('RINGKEEPER_FAULT_SECONDS', '100')}", "system"),
    ensemble("ensemble", SYSTEM, "basics", "system kerberos"),
    suite("install", SYSTEM, "python3 tests/install/run.py", "system debian jars39 sasl installing"),
    pytest("servers", DEFAULT, "tests/servers -m 'not system' -k 'not last_release' --ignore-glob '*/test_watch_*.py'",
           "tools debian jars39"),
    suite("hostile", SYSTEM, "python3 tests/hostile/run.py", "system debian"),
    suite("operate", SYSTEM, "python3 tests/operate/run.py", "system debian jars39 kazoo cclient monitoring"),
    suite("console", SYSTEM, "python3 tests/console/run.py", "system debian jars39 sasl browser"),
    suite("shell", SYSTEM, "python3 tests/shell/run.py", "system debian jars39 sasl kerberos pykerberos"),
    suite("admin", SYSTEM, "python3 tests/admin/run.py", "system debian jars39 monitoring"),
    pytest("servers-system", SYSTEM, "tests/servers -m system", "system debian jars39 cclient chdb installing"),
    pytest("damage", SYSTEM, "tests/ensemble/test_damage.py", "debian"),
    pytest("links", SYSTEM, "tests/ensemble/test_links.py -n 2", "system debian"),
    pytest("hung-members", SYSTEM, "tests/ensemble/test_hung_members.py -n 3", "system debian jars39"),
    pytest("full-disks", SYSTEM, "tests/ensemble/test_space.py -n 3", "system debian"),
    pytest("peer-admission", SYSTEM, "tests/ensemble/test_callers.py", "system debian jars39"),
    ensemble("rolling-migration", SYSTEM, "rolling --znodes 5000", "system"),
    ensemble("epochs", SYSTEM, "epochs", "system"),
    suite("sasl", SYSTEM, "python3 tests/interop/sasl.py", "debian jars39 sasl kerberos pykerberos csecure"),
    pytest("kerberos", SYSTEM, "tests/interop/test_kerberos_servers.py tests/interop/test_host_faults.py "
           "tests/interop/test_kerberos_commands.py -n 3 --dist worksteal",
           "system debian kerberos pykerberos"),
    pytest("name-rules", SYSTEM, "tests/interop/test_name_rules.py", "debian jars39 kerberos"),
    suite("kazoo-kerberos", SYSTEM, "python3 tests/interop/kazoo_suite.py --kerberos", "sasl kazoo kerberos pykerberos"),
    suite("tls", SYSTEM, "python3 tests/interop/secure.py", "debian jars39 csecure"),
    pytest("certificates", SYSTEM, "tests/interop/test_certificates.py", "debian jars39"),
    suite("clients", SYSTEM, "python3 tests/interop/clients.py", "debian jars39 cclient"),
    suite("audit", SYSTEM, "python3 tests/interop/audit.py", "debian jars39"),
    Step("loom", [SYSTEM], [["cargo", "test", "--release", *LOOM]]),
    Step("instructions", [SYSTEM], tests=["instructions"], needs=["valgrind"]),
    Step("disk", [SYSTEM], tests=["disk"], needs=["system"]),
    # What differs is the way of the bytes; tests/soak/engines.sh runs all that starts a server once more.
    Step("epoll", [SYSTEM], tests=["blackbox"], test_filters=["--include-ignored", "server::", "secure::", "cores::"],
         environment={"JVMFLAGS": f"{os.environ.get('JVMFLAGS', '')} -Dringkeeper.engine=epoll"}),
    # With the example, cargo chooses the same features as for clippy, and checks no dependency twice.
    Step("rustdoc", [SYSTEM], [cargo.command("doc", "--no-deps", "--document-private-items", "--lib", "--example", "counter")],
         environment={"RUSTDOCFLAGS": "-D warnings -A rustdoc::private_intra_doc_links"}, must_count=False),
    Step("dependencies", [SYSTEM], [["bash", "tests/lib/dependencies.sh"]], needs=["deny"]),
    Step("linters-work", [SYSTEM], [["python3", "tests/runner/lint.py", "javascript"], [*PYTEST, f"{RUNNER_TESTS}::Linters"]],
         needs=["lint_python", "lint_shell", "lint_javascript"], wants=["lint_workflows"]),

    pytest("watch-order", DEFAULT, "tests/servers/test_watch_checker.py tests/servers/test_watch_order.py", ""),
    # Fixed seeds, so that a red run means a change; `nightly` draws new ones.
    suite("parity", DEFAULT, "python3 tests/parity/run.py --strict --seed 156201766", "debian jars39"),
    Step("clippy", BOTH, [cargo.command("clippy", "--all-targets", "--", "-D", "warnings"),
                          cargo.command("clippy", "--test", "instructions", "--test", "disk", "--", "-D", "warnings"),
                          ["cargo", "clippy", *LOOM, "--lib", "--tests", "--", "-D", "warnings"],
                          ["cargo", "clippy", *PORCUPINE, "--all-targets", "--", "-D", "warnings"]], must_count=False),
    ensemble("loopback", DEFAULT, "loopback", ""),
    suite("kazoo", DEFAULT, "python3 tests/interop/kazoo_suite.py", "sasl kazoo"),
    suite("crash", DEFAULT, "bash tests/crash/run.sh --rounds 20", "tools"),
    pytest("journal-packing", DEFAULT, "tests/crash/test_packing.py", "tools"),
    suite("formats", DEFAULT, "tests/install/formats.py", "tools venv"),
    pytest("take-over", DEFAULT, "tests/install/test_take_over.py -k 'not last_release and not a_kill'", "tools debian jars39"),
    pytest("data-directories", DEFAULT, "tests/install/test_folders.py", "tools debian"),
    *(pytest(name, DEFAULT, f"tests/ensemble/test_{name}.py", "debian jars39")
      for name in ["history", "attribution", "extensions", "failover", "linearizable"]),
    suite("convert", DEFAULT, "bash tests/convert/run.sh", "debian"),
    replace(pytest("session-checker", DEFAULT, "tests/ensemble/test_session_checker.py", ""), needs_server=False),
    replace(pytest("apache-wakeup", DEFAULT, "tests/ensemble/test_apache_wakeup.py", "debian"), needs_server=False),
    replace(pytest("example-checker", DEFAULT, "tests/install/test_examples.py", ""), needs_server=False),
    pytest("rehearsal-commands", DEFAULT, "tests/soak/rehearsal/test_pages.py", ""),
    Step("format", BOTH, [["cargo", "fmt", "--all", "--check"], ["cargo", "fmt", "--check", *LOOM_MANIFEST],
                          ["cargo", "fmt", "--check", *PORCUPINE_MANIFEST]], must_count=False),
    Step("linters", BOTH, [["python3", "tests/runner/lint.py"]], wants=["lint_python", "lint_shell", "lint_workflows"]),
    Step("runner", BOTH, [[*PYTEST, f"{RUNNER_TESTS}::Outcomes", f"{RUNNER_TESTS}::Runs"]], needs=["venv"]),
]

# Each has a cluster of its own. Together they take longer than one program may.
KUBERNETES_STORIES = ["locks", "logins", "changes", "basics", "rollbacks", "rendered", "recovery", "placement", "access"]
NEW_SEED = os.environ.get("RINGKEEPER_FIRST", str(random.randrange(10**6, 10**12)))
UPGRADES = 'python3 tests/install/released.py | xargs -I OLD tests/soak/upgrade.py OLD "$RINGKEEPER_BIN"'
STEPS += [
    replace(suite("rehearsal", NIGHTLY, f"tests/python tests/soak/rehearsal --seed {NEW_SEED}",
                  "system debian venv jars39 chdb monitoring installing"), on_lto=True, runs_alone=True),
    replace(pytest("kernels", NIGHTLY, "tests/kernels", "guest"), on_lto=True),
    *(replace(suite(f"kubernetes-{story}", NIGHTLY, f"python3 tests/install/run.py kubernetes:{story},",
                    "system debian jars39 sasl installing kubernetes"), on_lto=True) for story in KUBERNETES_STORIES),
    replace(suite("publishing", NIGHTLY, "python3 tests/install/run.py cross publishing",
                  "system debian jars39 sasl installing kubernetes publishing aarch64"), on_lto=True),
    replace(pytest("aarch64", NIGHTLY, "tests/install/test_aarch64.py", "tools aarch64"), on_lto=True),
    *(replace(suite(name, NIGHTLY, f"python3 tests/install/run.py {part}", "system debian jars39 sasl installing"), on_lto=True)
      for name, part in [("migration", "interrupted"), ("migration-end", "finishing"), ("runbooks", "runbooks")]),
    replace(pytest("kerberos-migration", NIGHTLY, "tests/interop/test_kerberos_migration.py", "system debian jars39 kerberos pykerberos"),
            on_lto=True),
    # A test that builds the last release has `last_release` in its name. That build takes too long for the other sizes.
    pytest("take-over-long", NIGHTLY, "tests/install/test_take_over.py -k 'last_release or a_kill'", "tools debian jars39"),
    pytest("servers-last-release", NIGHTLY, "tests/servers -k last_release", ""),
    replace(pytest("access-libraries", NIGHTLY, "tests/servers/access_libraries.py", "debian jars39 cclient goclient chdb"), on_lto=True),
    replace(pytest("access-suggestions", NIGHTLY, "tests/servers/access_suggestions.py", "debian jars39 sasl discovery hadoop flink"),
            on_lto=True),
    replace(pytest("access-standbys", NIGHTLY, "tests/servers/access_standbys.py", "debian patroni spark"), on_lto=True),
    Step("porcupine", [NIGHTLY], [["cargo", "test", "--release", *PORCUPINE], ["cargo", "build", "--release", *PORCUPINE],
                                  [*PYTEST, "tests/ensemble/test_porcupine.py"]],
         environment={"RINGKEEPER_PORCUPINE_SEED": NEW_SEED}, needs=["venv", "system", "debian"], needs_server=True, on_lto=True,
         must_count=False),
    replace(pytest("storm", NIGHTLY, "tests/servers/java_storm.py", "debian jars39"), on_lto=True, runs_alone=True),
    replace(suite("learners", NIGHTLY, "python3 tests/ensemble/learners.py", "system debian venv jars39"), on_lto=True, must_count=False),
    replace(suite("packages", NIGHTLY, "python3 tests/install/run.py packages", "system debian jars39 sasl installing installing_soak"),
            on_lto=True),
    Step("upgrades", [NIGHTLY], [["bash", "-o", "pipefail", "-c", UPGRADES]], needs=["tools", "venv"],
         needs_server=True, on_lto=True, must_count=False),
    replace(suite("locks", NIGHTLY, f"tests/soak/locks.py --minutes 10 --seed {NEW_SEED}", "system debian venv jars39"),
            on_lto=True),
    # Apache's tests give a whole ensemble of JVMs 30 s to start, which is too short beside other steps.
    replace(suite("operate-long", NIGHTLY, "python3 tests/operate/run.py --long", "system debian jars39 kazoo cclient monitoring upstream"),
            on_lto=True, runs_alone=True),
    replace(suite("hostile-long", NIGHTLY, "python3 tests/hostile/run.py --attacks further", "system debian"),
            on_lto=True, runs_alone=True),
    # It builds its own server, but the helpers in tests/install/common.py cannot be imported without a binary.
    suite("first-command", NIGHTLY, "python3 tests/install/first_command.py", "tools"),
    *(Step(f"{name}-long", [NIGHTLY],
           [cargo.second_tier("--test", "simulated", filters=[f"{test}::no_seed_breaks_a_promise", "--nocapture"])],
           environment={"RINGKEEPER_SEEDS": os.environ.get("RINGKEEPER_SEEDS", "3000"), "RINGKEEPER_FIRST": NEW_SEED})
      for name, test in [("cluster", "cluster_simulation"), ("simulation", "standalone_simulation"), ("elections", "election_simulation")]),
    Step("liveness-long", [NIGHTLY], [cargo.second_tier("--lib", filters=["every_interrupted_change", "after_other_faults"])],
         environment={"RINGKEEPER_SEEDS": os.environ.get("RINGKEEPER_SEEDS", "3000")}),
    replace(ensemble("faults-long", NIGHTLY, f"faults --seconds 300 --seed {NEW_SEED}", "system"), on_lto=True),
    replace(pytest("watch-order-long", NIGHTLY, "tests/servers/test_watch_order.py", ""), on_lto=True,
            environment={"RINGKEEPER_WATCH_ROUNDS": "8", "RINGKEEPER_WATCH_SEED": NEW_SEED}),
    *(replace(step, name=f"{step.name}-lto", sizes=[NIGHTLY], on_lto=True)
      for step in STEPS if SYSTEM in step.sizes and step.needs_server and step.name != "faults"),
    Step("models-long", [NIGHTLY], [cargo.second_tier("--lib", filters=["sessions::models", "--nocapture"])],
         environment={"RINGKEEPER_LARGE_MODELS": "1"}),
    Step("accidents-long", [NIGHTLY], [cargo.second_tier("--lib", filters=["an_undo_takes_back_the_accident"])],
         environment={"RINGKEEPER_ACCIDENTS": "100000"}),
    Step("fuzz-long", [NIGHTLY], [cargo.second_tier("--test", "fuzz")], environment={"RINGKEEPER_FUZZ_TIMES": "7"}),
]


def nightly_job(step: Step) -> str:
    """The workflow's job that runs this step. Steps that need the same extra builds share a job."""
    if "aarch64" in step.needs:
        return "nightly-aarch64"
    if "kubernetes" in step.needs:
        return "nightly-kubernetes"
    if step.name in ("rehearsal", "upgrades", "servers-last-release"):
        return "nightly-upgrades"
    suffix = step.name.rpartition("-")[2]
    return f"nightly-{suffix}" if suffix in ("lto", "long") else "nightly-other"


NIGHTLY_JOBS = {step.name: nightly_job(step) for step in STEPS if NIGHTLY in step.sizes}
GROUPS = {
    **{job: [name for name in NIGHTLY_JOBS if NIGHTLY_JOBS[name] == job] for job in NIGHTLY_JOBS.values()},
    "kubernetes": [f"kubernetes-{story}" for story in KUBERNETES_STORIES],
    "lint": ["format", "clippy", "rustdoc", "linters", "dependencies"],
    "interop": ["kazoo", "kazoo-kerberos", "clients", "tls", "audit", "sasl", "kerberos", "name-rules"],
}


def choose(steps: Sequence[Step], names: Sequence[str]) -> list[Step]:
    """By sizes, groups and names."""
    known = {*SIZES, *GROUPS, *(step.name for step in steps)}
    if unknown := [name for name in names if name not in known]:
        raise LookupError(f"there is no step {', '.join(unknown)}; `tests/run --list` shows them")
    wanted = {member for name in names for member in GROUPS.get(name, [name])}
    return [step for step in steps if wanted & {step.name, *step.sizes}]
