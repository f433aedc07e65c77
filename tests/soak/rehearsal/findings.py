"""What went wrong. A finding does not end the run, so that one run finds as much as it can."""

import threading
import time
import traceback
from datetime import UTC, datetime

import common
import member

ALL = []


def say(text):
    print(f"{datetime.now(UTC).strftime('%H:%M:%S.%f')[:-3]} {text}\n", end="", flush=True)


def found(text):
    ALL.append(text)
    say(f"FINDING: {text}")


def check(condition, otherwise):
    if not condition:
        found(otherwise)


def within(seconds, condition, pause=0.3):
    """The first true value of `condition()`, or its last value."""
    end = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < end:
        time.sleep(pause)
    return value


def attempt(action, *arguments):
    """An exception is a finding. Returns whether there was none."""
    try:
        action(*arguments)
        return True
    except (member.Failed, common.Failed) as reason:
        found(f"{action.__name__}: {reason}")
    except Exception:
        found(f"{action.__name__}: {traceback.format_exc()}")
    return False


def background(action, *arguments):
    thread = threading.Thread(target=attempt, args=(action, *arguments), daemon=True)
    thread.start()
    return thread
