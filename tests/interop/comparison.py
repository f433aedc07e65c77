"""Two servers are asked the same: the options that name them, and the count of answers that agree."""

import argparse
import re
from concurrent.futures import ThreadPoolExecutor

import servers

DIFFERENCES = servers.REPOSITORY / "deploy/manual/differences.md"


def parser(description):
    made = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--reference", choices=servers.TARGETS, default="apache39")
    made.add_argument("--candidate", choices=servers.TARGETS, default="ringkeeper")
    made.add_argument("-v", "--verbose", action="store_true", help="print every answer")
    return made


def prepare(minutes, *parts):
    """Installs Apache and these parts of apache.sh. The rest of the program may take so many minutes."""
    servers.exit_on_signal()
    servers.use_venv()
    servers.install("debian", "jars39", *parts)
    servers.limit_minutes(minutes)


def declared():
    """{question: {target: answers}} by the rows H-nn of differences.md. A row may name several questions, and an answer for each Java."""
    rows = re.findall(r"^\| H-\d+ \| (.*?) \| (.*?) \| (.*?) \|", DIFFERENCES.read_text(), re.MULTILINE)
    quoted = re.compile("`(.*?)`").findall
    return {what: {"apache39": quoted(theirs), "ringkeeper": quoted(ours)} for questions, theirs, ours in rows for what in quoted(questions)}


class Comparison:
    def __init__(self, options):
        self.targets = (options.reference, options.candidate)
        self.verbose = options.verbose
        self.declared = declared()
        self.answers = {}
        self.passed = self.failed = 0

    def ask(self, answers, *arguments):
        """Runs `answers(target, *arguments)` for both at once, and compares the {question: answer} that it returns."""
        with ThreadPoolExecutor(2) as threads:
            one, other = threads.map(lambda target: answers(target, *arguments), self.targets)
        for what in one | other:
            pair = self.answers[what] = (one.get(what), other.get(what))
            if what in self.declared and set(self.targets) == set(self.declared[what]):
                self.count(what, all(answer in self.declared[what][target] for target, answer in zip(self.targets, pair)))
            else:
                self.count(what, pair[0] == pair[1])

    def expect(self, expected):
        """Both must have given these answers: two servers that refuse everybody would agree, too."""
        for what, answer in expected.items():
            self.count(what, self.answers.get(what) == (answer, answer), f", expected {answer!r}")

    def count(self, what, is_good, remark=""):
        self.passed, self.failed = self.passed + is_good, self.failed + (not is_good)
        if self.verbose or not is_good:
            one, other = self.answers.get(what, (None, None))
            told = repr(one) if one == other else f"{self.targets[0]} {one!r}, {self.targets[1]} {other!r}"
            print(f"{'' if is_good else 'FAILED '}{what}: {told}{remark}", flush=True)

    def verdict(self, name, at_least):
        """Prints the line for machines and returns the exit code."""
        print(f"{name}: {self.passed} passed, {self.failed} failed")
        return 1 if self.failed or self.passed < at_least else 0
