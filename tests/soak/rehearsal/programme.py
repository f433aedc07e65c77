"""The order of events, drawn from the seed."""

import random
import time
from functools import partial

import alerts
import findings
import migration
import operations
import skips
import troubles
from findings import attempt, background, say
from growth import steady_load
from relay import relay
from world import World

# These take a voter away, so a lasting trouble beside them would cost the quorum.
STOPPING = [operations.rolling_restart, operations.replaced_disk]
OTHERS = [operations.added_member, operations.new_authority, operations.mass_deletion, operations.runaway_client]
LAST = [steady_load, operations.disaster]


def calm(world, dice):
    time.sleep(30)


NAMES = [event.__name__ for event in (*STOPPING, *OTHERS, calm, *troubles.ALERTS, *LAST)]


def draw(dice):
    """Pairs of an operation and a lasting trouble, each with a seed. An operation without a trouble runs under hiccups."""
    lasting = dice.sample(list(troubles.ALERTS), len(troubles.ALERTS))
    alone, *others = dice.sample(OTHERS, len(OTHERS))
    pairs = [*((it, None) for it in (*STOPPING, alone, calm)), *zip([*others, None, None], lasting, strict=True)]
    dice.shuffle(pairs)
    return [(*pair, dice.getrandbits(32)) for pair in pairs]


def together(world, operation, trouble, seed):
    dice, weather = random.Random(seed), random.Random(seed + 1)
    if trouble:
        thread = background(troubles.lasting, world, trouble, world.victim(weather), weather.uniform(0, 5))
        time.sleep(2)
        if operation:
            attempt(operation, world, dice)
        thread.join()
    else:
        with troubles.repeating(partial(troubles.hiccup, world, weather)):
            attempt(operation, world, dice)


def begin(world, options):
    migration.set_up(world, options.first)
    alerts.start(world.members)
    world.start_clients()
    world.settle()
    say("the clients run")
    if options.first == "apache":
        migration.from_apache(world)
    elif options.first == "release" and not options.stay:
        migration.from_release(world)
    world.is_mixed = False
    attempt(operations.start_backup, world, "current")


def run(options):
    def wanted(event):
        return event if event and (not options.only or event.__name__ in options.only) else None

    def stage(title, action, *arguments, then):
        say(f"=== {title}")
        before = len(findings.ALL)
        can_go_on = attempt(action, world, *arguments) and attempt(then)
        results.append("passed" if len(findings.ALL) == before else "failed")
        return can_go_on

    def stages():
        yield stage("migration", begin, options, then=world.settle)
        for *pair, seed in draw(random.Random(options.seed)):
            if any(pair := [wanted(it) for it in pair]):
                yield stage(" and ".join(it.__name__ for it in pair if it), together, *pair, seed, then=world.settle)
        for event in filter(wanted, LAST):
            yield stage(event.__name__, event, then=world.expect_no_alert)

    world, results = World(options.first == "apache"), []
    *voters, observer = world.members
    with relay(observer.name, observer.address, [it.address for it in [*voters, world.spare]], delay_ms=80):
        if not all(stages()):
            say("the rehearsal cannot go on")
    say(f"{sum(it.version for it in world.writers)} checked writes, {sum(len(it.holds) for it in world.applications)} lock holders, "
        f"{len(findings.ALL)} findings")
    print(skips.tally("rehearsal", results))
    return int(bool(findings.ALL))
