"""The library as rustdoc's JSON describes it: its public paths, and its types as the Rust of an outside program."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

Json = Any
FORMAT = 57  # That of Rust 1.95.
# rustdoc names a foreign item by the module that defines it, which is often private. `foreign` has the rule, and these are the exceptions.
FOREIGN = {
    "axum_core::extract::FromRequestParts": "axum::extract::FromRequestParts",
    "axum_core::response::into_response::IntoResponse": "axum::response::IntoResponse",
    "axum_core::response::Response": "axum::response::Response",
    "http::request::Parts": "axum::http::request::Parts",
    "http::status::StatusCode": "axum::http::StatusCode",
}
PRELUDE = {
    "AsMut", "AsRef", "Box", "Clone", "Copy", "Default", "Eq", "Fn", "FnMut", "FnOnce", "From", "Future", "Into", "IntoIterator",
    "Iterator", "Option", "Ord", "PartialEq", "PartialOrd", "Send", "Sized", "String", "Sync", "TryFrom", "Unpin", "Vec",
}  # fmt: skip
CRATES = {"clap_builder": "clap", "rustls_pki_types": "rustls::pki_types", "serde_core": "serde", "tracing_core": "tracing"}
# Under these keys stand the numbers of items.
ITEM_KEYS = {"fields", "id", "implementations", "impls", "items", "tuple", "variants"}


class Unnamed(Exception):
    """An outside program cannot write this type."""


def kind(item: Json) -> str:
    return str(next(iter(item["inner"])))


def inner(item: Json) -> Json:
    return item["inner"][kind(item)]


def foreign(path: list[str]) -> str:
    if "::".join(path) in FOREIGN:
        return FOREIGN["::".join(path)]
    if path[0] not in ("core", "alloc", "std"):
        return f"{CRATES.get(path[0], path[0])}::{path[-1]}"
    if path[-1] in PRELUDE:
        return path[-1]
    modules = path[1:3] if path[1] == "os" or path[1:3] in (["sync", "atomic"], ["sync", "mpsc"]) else path[1:2]
    return "::".join(["std", *modules, path[-1]])


def renumbered(it: Json, number: Callable[[int], int], key: str = "") -> Json:
    if isinstance(it, dict):
        return {name: renumbered(part, number, name) for name, part in it.items()}
    if isinstance(it, list):
        return [renumbered(part, number, key) for part in it]
    return number(it) if key in ITEM_KEYS and isinstance(it, int) else it


def joined(file: Path) -> Json:
    """The facade and the crates behind it as one crate. rustdoc numbers the items of each anew, so their paths say which are the same."""
    crates = [json.loads(one.read_text()) for one in [file, *sorted(file.parent.glob(f"{file.stem}_*.json"))]]
    numbers: dict[tuple[object, ...], int] = {}
    whole: Json = {"crate_version": crates[0]["crate_version"], "index": {}, "paths": {}}
    for at, crate in enumerate(crates):
        if crate["format_version"] != FORMAT:
            raise SystemExit(f"{file.parent} has format {crate['format_version']}, and this program reads {FORMAT}")

        def number(own: int, at: int = at) -> int:
            known = crates[at]["paths"].get(str(own))
            return numbers.setdefault((known["kind"], *known["path"]) if known else (at, own), len(numbers))

        whole.setdefault("root", number(crate["root"]))
        for own, item in crate["index"].items():
            if item["crate_id"] == 0:
                whole["index"][str(number(int(own)))] = renumbered(item, number)
        for own, known in crate["paths"].items():
            whole["paths"][str(number(int(own)))] = known | {"crate_id": int(not known["path"][0].startswith(file.stem))}
    return whole


class Crate:
    def __init__(self, file: Path) -> None:
        self.json = joined(file)
        self.items: dict[int, Json] = {int(number): item for number, item in self.json["index"].items()}
        # Every public path of each item, the shortest first.
        self.paths: dict[int, list[str]] = defaultdict(list)
        root = self.items[self.json["root"]]
        for path, number in sorted(self.walk(root, root["name"]), key=lambda found: (found[0].count("::"), found[0])):
            self.paths[number].append(path)

    def walk(self, module: Json, prefix: str) -> Iterator[tuple[str, int]]:
        for item in (self.items[number] for number in inner(module)["items"]):
            name, number = item["name"], item["id"]
            if kind(item) == "use":
                name, number = inner(item)["name"], inner(item)["id"]
                if inner(item)["is_glob"]:
                    yield from self.walk(self.items[number], prefix)
                    continue
            yield f"{prefix}::{name}", number
            if number in self.items and kind(self.items[number]) == "module":
                yield from self.walk(self.items[number], f"{prefix}::{name}")

    def name(self, number: int) -> str:
        known = self.json["paths"].get(str(number))
        if known and known["crate_id"] != 0:
            return foreign(known["path"])
        if number not in self.paths:
            raise Unnamed
        return self.paths[number][0]


class Writer:
    """Writes types. `own` stands for `Self`, `elided` for a lifetime that is left out, and `unnamed` for a type without a public path."""

    def __init__(self, crate: Crate, own: str = "Self", elided: str = "", unnamed: str = "") -> None:
        self.crate, self.own, self.elided, self.unnamed = crate, own, elided, unnamed

    def lifetime(self, name: str | None) -> str:
        return self.elided or name or "" if name in (None, "'_") else str(name)

    def type(self, it: Json) -> str:
        if it is None:
            return "()"
        match next(iter(it.items())):
            case "resolved_path", path:
                try:
                    return self.path(path)
                except Unnamed:
                    if not self.unnamed:
                        raise
                    return self.unnamed
            case "generic", name:
                return self.own if name == "Self" else str(name)
            case "primitive", name:
                return "!" if name == "never" else str(name)
            case "tuple", parts:
                return f"({', '.join(map(self.type, parts))}{',' if len(parts) == 1 else ''})"
            case "slice", part:
                return f"[{self.type(part)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", to:
                target = self.type(to["type"])
                target = f"({target})" if target.startswith(("dyn ", "impl ")) and " + " in target else target
                return "&" + f"{self.lifetime(to['lifetime'])} {'mut ' if to['is_mutable'] else ''}{target}".lstrip()
            case "raw_pointer", to:
                return f"*{'mut' if to['is_mutable'] else 'const'} {self.type(to['type'])}"
            case "impl_trait", bounds:
                return f"impl {self.bounds(bounds)}"
            case "dyn_trait", of:
                traits = [self.binder(one["generic_params"]) + self.path(one["trait"]) for one in of["traits"]]
                return "dyn " + " + ".join([*traits, *filter(None, [of["lifetime"] and self.lifetime(of["lifetime"])])])
            case "function_pointer", to:
                inputs = [given for _, given in to["sig"]["inputs"]]
                return f"{self.binder(to['generic_params'])}fn{self.call(inputs, to['sig']['output'])}"
            case "qualified_path", path:
                of = f"<{self.type(path['self_type'])} as {self.path(path['trait'])}>"
                return f"{of}::{path['name']}{self.arguments(path['args'])}"
        raise SystemExit(f"a kind of type that this program does not know: {it}")

    def call(self, inputs: list[Json], output: Json) -> str:
        """What follows `fn` or `Fn`, where elided lifetimes are the call's own."""
        plain = Writer(self.crate, self.own, unnamed="_" if self.unnamed == "_" else "")
        return f"({', '.join(map(plain.type, inputs))})" + (f" -> {plain.type(output)}" if output else "")

    def path(self, path: Json, more: tuple[str, ...] = ()) -> str:
        return self.crate.name(path["id"]) + self.arguments(path["args"], more)

    def arguments(self, given: Json, more: tuple[str, ...] = ()) -> str:
        if given and "parenthesized" in given:
            return self.call(given["parenthesized"]["inputs"], given["parenthesized"]["output"])
        given = given["angle_bracketed"] if given else {"args": [], "constraints": []}
        return angled([*map(self.argument, given["args"]), *map(self.constraint, given["constraints"]), *more])

    def argument(self, it: Json) -> str:
        if "lifetime" in it:
            return self.lifetime(it["lifetime"])
        return self.type(it["type"]) if "type" in it else str(it["const"]["expr"])

    def constraint(self, it: Json) -> str:
        if "equality" in it["binding"]:
            return f"{it['name']} = {self.type(it['binding']['equality']['type'])}"
        return f"{it['name']}: {self.bounds(it['binding']['constraint'])}"

    def binder(self, parameters: list[Json]) -> str:
        return f"for{angled([one['name'] for one in parameters])} " if parameters else ""

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.bound, bounds))

    def bound(self, it: Json) -> str:
        if "outlives" in it:
            return self.lifetime(it["outlives"])
        if "use" in it:
            return f"use<{', '.join(self.lifetime(next(iter(one.values()))) for one in it['use'])}>"
        bound = it["trait_bound"]
        return self.binder(bound["generic_params"]) + ("?" if bound["modifier"] == "maybe" else "") + self.path(bound["trait"])

    def parameters(self, generics: Json) -> list[str]:
        """Each with its bounds; an `impl Trait` among a function's arguments is none."""
        found = []
        for one in generics["params"]:
            which, about = next(iter(one["kind"].items()))
            if which == "const":
                found.append(f"const {one['name']}: {self.type(about['type'])}")
            elif not about.get("is_synthetic"):
                bounds = " + ".join(about["outlives"]) if which == "lifetime" else self.bounds(about["bounds"])
                found.append(f"{one['name']}: {bounds}" if bounds else one["name"])
        return found

    def conditions(self, generics: Json) -> list[str]:
        found = []
        for which, about in (next(iter(one.items())) for one in generics["where_predicates"]):
            if which == "lifetime_predicate":
                found.append(f"{about['lifetime']}: {' + '.join(about['outlives'])}")
            else:
                found.append(f"{self.binder(about['generic_params'])}{self.type(about['type'])}: {self.bounds(about['bounds'])}")
        return found


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


def names(parameters: list[str]) -> list[str]:
    return [one.removeprefix("const ").split(":")[0] for one in parameters]
