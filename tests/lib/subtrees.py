"""Subtrees of three shapes."""

import wire

SHAPES = ["wide", "bushy", "deep"]


def paths(shape, count, root="/t"):
    """Parents come first. A bushy subtree has 49 znodes below each parent, and a deep one has chains of 50."""
    yield root
    for number in range(count):
        group, place = divmod(number, 50)
        if shape == "wide":
            yield f"{root}/item-{number:08}"
        elif shape == "bushy":
            yield f"{root}/service-{group}" + (f"/instance-{place}" if place else "")
        else:
            yield f"{root}/service-{group}" + "/level" * place


def fill(client, all_paths, value=b"x" * 100):
    all_paths = list(all_paths)
    step = max(1, 100_000 // (len(value) + 400))
    for at in range(0, len(all_paths), step):
        client.multi(*((wire.CREATE, wire.create(path, value)) for path in all_paths[at : at + step]))
