"""The runner's own tests: what it counts, that a failure hides nothing, and that each linter finds a fault."""

import contextlib
import io
import os
import re
import shutil
import subprocess
import tempfile
import time
import tomllib
import unittest
from pathlib import Path

import outcome
import steps
from processes import Processes
from report import Report
from schedule import Run
from steps import DEFAULT, NIGHTLY, QUICK, SYSTEM, Step

HERE = Path(__file__).resolve().parent
GATE = steps.choose(steps.STEPS, [DEFAULT, SYSTEM])
GOOD = ["echo", "it: 1 passed, 0 failed"]


def counts(code, output, must_count=False):
    found = outcome.read(code, output, must_count=must_count)
    return found.passed, found.failed, found.skipped


class InFolder(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))


class Outcomes(unittest.TestCase):
    def test_a_test_that_gives_up_is_not_passed(self):
        output = "test a ... SKIPPED: a: no ring\nok\ntest result: ok. 3 passed; 0 failed; 0 ignored; 0 measured\n"
        self.assertEqual(counts(0, output), (2, 0, 1))

    def test_an_ignored_test_is_skipped_once_and_has_a_reason(self):
        output = "SKIPPED: a: no root\ntest b ... ignored, slow\ntest result: ok. 3 passed; 0 failed; 2 ignored\n"
        self.assertEqual(counts(0, output), (3, 0, 2))
        self.assertEqual(outcome.read(0, output, must_count=True).reasons, ["a: no root", "b: slow"])

    def test_the_last_verdict_of_a_suite_counts(self):
        self.assertEqual(counts(1, "basic: 9 passed, 0 failed\nensemble: 4 passed, 1 failed, 2 skipped; more\n"), (4, 1, 2))

    def test_exit_code_and_verdict_must_both_be_good(self):
        self.assertEqual(counts(1, "shell: 4 passed, 0 failed\n"), (4, 1, 0))
        self.assertEqual(counts(0, "shell: 4 passed, 1 failed\n"), (4, 1, 0))

    def test_a_suite_that_counts_nothing_has_failed(self):
        for output in "", "shell: 0 passed, 0 failed\n", "test result: ok. 0 passed; 0 failed; 0 ignored\n":
            self.assertEqual(counts(0, output, must_count=True), (0, 1, 0))

    def test_a_plain_program_is_one_check(self):
        self.assertEqual([counts(0, ""), counts(101, ""), counts(0, "SKIPPED: it: why\n")], [(1, 0, 0), (0, 1, 0), (0, 0, 1)])


class Runs(InFolder):
    def last_lines(self, *chosen, judges_skips=False, jobs=1):
        installer = self.folder / "install"
        installer.write_text('#!/bin/sh\nexit "$1"\n')
        installer.chmod(0o755)
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            report = Report(verbose=False, judges_skips=judges_skips)
            Run(chosen, self.folder, report, installer).run(jobs, "tests/run")
            code = report.close()
        return code, printed.getvalue().split("The run took")[1].splitlines()[1:]

    def test_a_failure_hides_no_other_step(self):
        code, lines = self.last_lines(Step("one", [], [["false"], GOOD]), Step("two", [], [GOOD]), Step("three", [], [["/none"]]))
        self.assertEqual(code, 1)
        self.assertEqual(lines, [f"FAILED: one, see {self.folder}/one.log; again: tests/run one",
                                 f"FAILED: three, see {self.folder}/three.log; again: tests/run three", "2 passed, 2 failed, 0 skipped"])

    def test_the_last_lines_name_the_cause_of_a_traceback(self):
        _, lines = self.last_lines(Step("one", [], [["python3", "-c", "raise ValueError('no leader')"]]))
        self.assertEqual(lines[1], "    ValueError: no leader")

    def test_a_step_that_runs_alone_ends_before_another_begins(self):
        done = str(self.folder / "done")
        alone = Step("alone", [], [["sleep", "0.2"], ["touch", done]], runs_alone=True, must_count=False)
        code, lines = self.last_lines(Step("other", [], [["test", "-e", done]], must_count=False), alone, jobs=2)
        self.assertEqual(code, 0, lines)

    def test_a_step_is_skipped_without_root_and_fails_with_its_install(self):
        code, lines = self.last_lines(Step("one", [], [GOOD], needs=["3"]))
        self.assertEqual((code, lines[-1]), (0, "0 passed, 0 failed, 1 skipped"))
        self.assertIn("skipped in one: packages are missing", lines[0])
        code, lines = self.last_lines(Step("one", [], [GOOD], needs=["1"]))
        self.assertEqual((code, lines[-1]), (1, "0 passed, 1 failed, 0 skipped"))

    def test_a_step_that_ends_well_and_counts_nothing_has_failed(self):
        code, lines = self.last_lines(Step("one", [], [["true"]]))
        self.assertEqual((code, lines[-1]), (1, "0 passed, 1 failed, 0 skipped"))

    def test_a_program_that_hangs_ends_with_its_children(self):
        pipe = self.folder / "pipe"
        os.mkfifo(pipe)
        reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
        self.addCleanup(os.close, reader)
        code, _ = Processes(seconds=1).run(["sh", "-c", f"sleep 600 >{pipe} & wait"], {}, self.folder / "log")
        self.assertEqual(code, 124)
        for _ in range(600):
            with contextlib.suppress(BlockingIOError):
                return self.assertEqual(os.read(reader, 1), b"")
            time.sleep(0.1)
        self.fail("the child still holds the pipe")

    def test_the_gate_runs_each_rust_test_that_cargo_leaves_out(self):
        manifest = tomllib.loads((HERE / "../../Cargo.toml").read_text())
        self.assertEqual(manifest["workspace"]["default-members"], [".", *manifest["workspace"]["members"]])
        left_out = {test["name"] for test in manifest["test"] if test.get("test") is False}
        self.assertEqual({test for step in GATE if step.name != "epoll" for test in step.tests}, left_out)

    def test_each_file_for_pytest_has_a_step(self):
        named = {word.partition("::")[0] for step in steps.STEPS for command in step.commands for word in command}
        files = [path.relative_to(HERE.parents[1]) for path in HERE.parent.rglob("test_*.py")]
        self.assertEqual([path for path in files if not {str(path), str(path.parent)} & named], [])

    def test_continuous_integration_runs_every_step(self):
        self.assertEqual(steps.choose(steps.STEPS, [DEFAULT, SYSTEM, NIGHTLY]), steps.STEPS)

    def test_the_nightly_size_only_repeats_the_gate(self):
        gate = {"cluster", "simulation", "elections", "fuzz", "models", "accidents", *(step.name for step in GATE)}
        self.assertEqual([step.name for step in steps.choose(steps.STEPS, [NIGHTLY]) if step.name.rpartition("-")[0] not in gate],
                         ["rehearsal", "kernels", *steps.GROUPS["kubernetes"],
                          "publishing", "aarch64", "migration", "migration-end", "runbooks", "servers-last-release",
                          "access-libraries",
                          "access-suggestions", "access-standbys",
                          "porcupine", "storm", "learners", "packages", "upgrades", "locks", "first-command",
                          "liveness-long"])

    def test_the_workflow_runs_each_nightly_step_once(self):
        jobs = re.findall(r'"(nightly-\w+)"', (HERE / "../../.github/workflows/tests.yml").read_text())
        self.assertCountEqual([step.name for job in jobs for step in steps.choose(steps.STEPS, [job])],
                              [step.name for step in steps.choose(steps.STEPS, [NIGHTLY])])

    def test_each_part_of_the_install_suite_has_a_step(self):
        folder = HERE.parent / "install"
        by_default = re.findall(r'"(\w+)"', re.search(r"^PARTS = \[[^]]*", (folder / "run.py").read_text(), re.M)[0])
        named = {Path(word.partition(":")[0]).stem for step in steps.STEPS for command in step.commands for word in command}
        parts = {file.stem for file in folder.glob("*.py") if "\ndef checks(" in file.read_text()}
        self.assertEqual(parts - named - set(by_default), set())

    def test_each_story_on_kubernetes_has_a_step(self):
        stories = (HERE.parent / "install/kubernetes.py").read_text().partition("STORIES = {")[2]
        self.assertEqual(set(re.findall(r'(\w+)": \[', stories)), set(steps.KUBERNETES_STORIES))

    def test_only_a_listed_skip_passes_continuous_integration(self):
        listed = "SKIPPED: advisories: the database cannot be reached from here"
        for name, line, due in (("dependencies", listed, 0), ("other", listed, 1), ("dependencies", "SKIPPED: licences: no tool", 1),
                                ("dependencies", "it: 1 passed, 0 failed, 1 skipped", 1)):
            self.assertEqual(self.last_lines(Step(name, [], [["echo", line]]), judges_skips=True)[0], due, line)

    def test_the_quick_size_installs_nothing_but_linters(self):
        self.assertEqual({part for step in steps.choose(steps.STEPS, [QUICK]) for part in step.needs}, {"venv"})

    def test_an_unknown_name_is_refused(self):
        self.assertRaisesRegex(LookupError, "no step lnit", steps.choose, steps.STEPS, ["lint", "lnit"])


class Linters(InFolder):
    def failures(self, files):
        subprocess.run(["git", "init", "-q"], cwd=self.folder, check=True)
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)
        done = subprocess.run([HERE / "lint.py"], cwd=self.folder, stdout=subprocess.PIPE, text=True)
        found = [line.split()[1] for line in done.stdout.splitlines() if line.startswith("FAILED: ")]
        self.assertEqual(done.returncode, int(bool(found)), done.stdout)
        self.assertRegex(done.stdout, r"linters: \d+ passed, \d+ failed, 0 skipped")
        return found

    def test_each_linter_finds_a_fault_in_a_test(self):
        files = {"tests/a.py": "import os\n", "tests/b": "#!/usr/bin/env bash\nrm $1\n", "tests/c.js": "nowhere();\n"}
        self.assertEqual(self.failures(files), ["ruff", "shellcheck", "eslint"])

    @unittest.skipUnless(shutil.which("micromamba"), "actionlint needs micromamba")
    def test_a_workflow_that_waits_for_an_unknown_job_is_found(self):
        sound = "on: push\njobs:\n  it:\n    runs-on: ubuntu-latest\n    steps: [run: date]\n"
        self.assertEqual(self.failures({".github/workflows/a.yml": sound}), [])
        self.assertEqual(self.failures({".github/workflows/a.yml": f"{sound}    needs: nothing\n"}), ["actionlint"])

    UNTYPED = {"a.py": "def same(it):\n    return it\n", "b.js": "export const same = (it) => it;\n"}

    def test_source_needs_types(self):
        self.assertEqual(self.failures({f"deploy/{name}": text for name, text in self.UNTYPED.items()}), ["mypy", "tsc"])

    def test_tests_need_no_types(self):
        self.assertEqual(self.failures({f"tests/{name}": text for name, text in self.UNTYPED.items()}), [])

    def test_benchmarks_need_no_types(self):
        self.assertEqual(self.failures({f"benches/{name}": text for name, text in self.UNTYPED.items()}), [])

    def test_exempt_files_are_not_judged_even_if_new_ones_import_them(self):
        self.assertEqual(self.failures({
            "deploy/release/material.py": "import os\ndef same(it): return it\n",
            "deploy/release/new.py": "from material import same\n\nsame(1)\n",
            "src/console/assets/api.js": "export const same = (it) => nowhere(it);\n",
            "src/console/assets/new.js": 'import { same } from "./api.js";\n\nsame(document.title);\n',
            "tests/lib/apache.sh": "rm $1\n"}), [])
