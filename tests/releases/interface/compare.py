"""Lists the promises of a released library that the current one breaks, and its new items.

    compare.py RELEASED CURRENT CHANGED [ADDED]

The two folders have rustdoc's JSON output, one file for each crate. A promise is a line of text: a
path exists, a function has a signature, an enum has no further variants. Every promise of the
release must still be made, unless the file CHANGED names its item. Structs may gain named fields.
Lifetimes and the values of constants are not compared. If the file ADDED is given, it must name
each new item.
"""

import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

Json = Any

# The module that exists only for the tests.
EXEMPT = "internals"
# Hidden enums that list the commands and the protocol's rules, and so gain variants.
OPEN_ENUMS = ("chickadee::command::table::Id", "chickadee::cluster::fault_injection::Rule")
TYPES = ("struct", "enum", "trait", "type_alias")
# The compiler implements further traits by itself, which programs do not rely on.
AUTO_TRAITS = ("Send", "Sync", "Unpin")
# The text of `+ ?Sized`.
UNSIZED_BOUND = ", core::Sized maybe"


def tagged(value: Json) -> tuple[str, Json]:
    """Returns the variant and the contents of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def renumbered(value: Json, number: Callable[[int], int]) -> Json:
    """Replaces the ids in the contents of an item, which have no other integers."""
    if isinstance(value, dict):
        return {key: renumbered(part, number) for key, part in value.items()}
    if isinstance(value, list):
        return [renumbered(part, number) for part in value]
    return number(value) if type(value) is int else value


def is_hidden(item: Json) -> bool:
    """Returns whether an item has the attribute `doc(hidden)`."""
    return "doc(hidden)" in str(item["attrs"])


class Library:
    """The public items of one version of the library."""

    def __init__(self, folder: str) -> None:
        self.crates = sorted(file.stem for file in Path(folder).glob("*.json"))
        self.items: dict[int, Json] = {}
        self.origins: dict[int, Json] = {}
        self.numbers: dict[tuple[object, ...], int] = {}
        roots = [self.load(Path(folder, f"{name}.json")) for name in self.crates]
        self.link_implementations()
        # The name of the main crate is a prefix of the others, so it sorts first.
        self.paths = dict(self.walk(roots[0], "chickadee", ()))
        self.has_hidden_members = True
        # A type has one name in all signatures, however many paths lead to it.
        self.names: dict[int, str] = {}
        self.mentioned: set[int] = set()
        self.self_name = "Self"

    def load(self, file: Path) -> int:
        """Adds the items of a crate, with ids that hold in all crates. Returns that of its root."""
        crate = json.loads(file.read_bytes())

        def number(id: int) -> int:
            origin = crate["paths"].get(str(id))
            key = (origin["kind"], *origin["path"]) if origin else (file, id)
            return self.numbers.setdefault(key, len(self.numbers))

        for id, origin in crate["paths"].items():
            self.origins[number(int(id))] = origin
        for item in crate["index"].values():
            id = number(item["id"])
            if item["crate_id"] == 0 or id not in self.items:
                self.items[id] = item | {"id": id, "inner": renumbered(item["inner"], number)}
        return number(crate["root"])

    def link_implementations(self) -> None:
        """Adds to each type the traits that other crates implement for it."""
        for id, item in self.items.items():
            target = item["inner"].get("impl", {}).get("for", {}).get("resolved_path")
            if target and target["id"] in self.items:
                known = tagged(self.items[target["id"]]["inner"])[1].setdefault("impls", [])
                if id not in known:
                    known.append(id)

    def exports(self, module: int) -> Iterator[tuple[str, int]]:
        """Yields the names that a module exports, with their items."""
        for id in self.items[module]["inner"]["module"]["items"]:
            item = self.items[id]
            kind, inner = tagged(item["inner"])
            if kind != "use":
                yield item["name"], id
            elif inner["is_glob"]:
                yield from self.exports(inner["id"])
            else:
                yield inner["name"], inner["id"]

    def walk(
        self, module: int, prefix: str, parents: tuple[int, ...]
    ) -> Iterator[tuple[tuple[str, str], int]]:
        """Yields the path and kind of each item below a module. Kinds may share a path."""
        for name, id in self.exports(module):
            if name == EXEMPT and not parents:
                continue
            path = f"{prefix}::{name}"
            id = self.unaliased(id)
            kind = tagged(self.items[id]["inner"])[0] if id in self.items else "foreign"
            yield (path, kind), id
            if kind == "module" and id not in parents:
                yield from self.walk(id, path, (*parents, module))

    def unaliased(self, id: int) -> int:
        """Follows an alias that only renames a type of this library."""
        alias = self.items.get(id, {}).get("inner", {}).get("type_alias")
        target = alias and alias["type"].get("resolved_path")
        if target and not target["args"] and target["id"] in self.items:
            return self.unaliased(target["id"])
        return id

    def name_types_as(self, release: "Library") -> None:
        """Names each type by its shortest path in the release, so that a move changes no name."""
        shortest: dict[int, str] = {}
        for key in sorted(release.paths, key=lambda key: (len(key[0]), key)):
            name = shortest.setdefault(release.paths[key], key[0])
            if key in self.paths:
                self.names.setdefault(self.paths[key], name)

    def name(self, id: int) -> str:
        """Returns the name of a type or trait in signatures."""
        id = self.unaliased(id)
        origin = self.origins.get(id)
        if origin and origin["path"][0] not in self.crates:
            return f"{origin['path'][0]}::{origin['path'][-1]}"
        if id not in self.items:
            return "(private)"
        self.mentioned.add(id)
        return str(self.names.get(id, self.items[id]["name"]))

    def text(self, value: Json) -> str:
        """Renders a type, a bound or a list of them. Equal text means an equal type."""
        if isinstance(value, list):
            return ", ".join(filter(None, map(self.text, value)))
        if not isinstance(value, dict):
            return str(value or "")
        if "id" in value and "path" in value:
            arguments = self.text(value["args"])
            alias = self.items.get(value["id"], {}).get("inner", {}).get("type_alias")
            if alias and not arguments and value["id"] not in self.names:
                # An alias without a public path is no part of the interface.
                return self.text(alias["type"])
            return self.name(value["id"]) + (f"<{arguments}>" if arguments else "")
        if value == {"generic": "Self"}:
            return self.self_name
        if isinstance(kind := value.get("kind"), dict) and (
            "lifetime" in kind or kind.get("type", {}).get("is_synthetic")
        ):
            # A lifetime parameter, or the repetition of an `impl Trait` argument.
            return ""
        if "sig" in value:
            return self.signature(value)
        if reference := value.get("borrowed_ref"):
            return ("&mut " if reference["is_mutable"] else "&") + self.text(reference["type"])
        parts = []
        for key, part in value.items():
            if key in ("lifetime", "outlives") or part in ("none", False):
                continue
            if key in ("tuple", "slice", "array", "dyn_trait", "impl_trait", "raw_pointer"):
                parts.append(f"{key}({self.text(part)})")
            else:
                parts.append(key if part is True else self.text(part))
        return " ".join(filter(None, parts))

    def signature(self, function: Json) -> str:
        """Renders a function without the names of its parameters."""
        inputs = self.text([kind for _, kind in function["sig"]["inputs"]])
        output = self.text(function["sig"]["output"]) or "()"
        generics = self.text(function.get("generics"))
        words = [word for word in ("async", "unsafe") if function["header"][f"is_{word}"]]
        where = f" where {generics}" if generics else ""
        return " ".join([*words, f"fn({inputs}) -> {output}{where}"])

    def promises(self, with_hidden_members: bool) -> set[str]:
        """Returns the promises of all paths, and of the types that their signatures mention."""
        self.has_hidden_members = with_hidden_members
        self.mentioned.clear()
        found: set[str] = set()
        for (path, kind), id in self.paths.items():
            if kind in TYPES:
                found.add(f"{path} is the {kind} {self.name(id)}")
            elif kind in ("module", "foreign"):
                found.add(f"{path} exists")
            else:
                found.update(self.member(path, self.items[id]))
        described: set[int] = set()
        while remaining := self.mentioned - described:
            described |= remaining
            for id in remaining:
                self.self_name = self.name(id)
                found.update(self.definition(self.self_name, self.items[id]))
                self.self_name = "Self"
        return found

    def members(self, ids: list[int | None]) -> list[Json]:
        """Returns the fields or methods with these ids that are part of the interface."""
        items = [self.items[id] for id in ids if id is not None]
        return [item for item in items if self.has_hidden_members or not is_hidden(item)]

    def member(self, path: str, item: Json) -> Iterator[str]:
        """Yields the promises of a function, constant, field or associated type."""
        kind, inner = tagged(item["inner"])
        if kind == "function":
            yield f"{path}: {self.signature(inner)}"
            if inner["header"]["is_const"]:
                yield f"{path} is const"
        elif kind == "struct_field":
            yield f"{path}: {self.text(inner)}"
        elif kind == "macro":
            yield f"{path}! exists"
        else:
            yield f"{path}: {self.text(inner['type'])}"

    def definition(self, path: str, item: Json) -> Iterator[str]:
        """Yields the promises of a type, a trait or a variant."""
        kind, inner = tagged(item["inner"])
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        if "generics" in inner:
            yield f"{path} has the parameters <{self.text(inner['generics'])}>"
        if kind == "type_alias":
            yield f"{path} = {self.text(inner['type'])}"
        elif kind == "trait":
            yield from self.trait(path, inner)
        elif kind == "enum":
            variants = [self.items[id] for id in inner["variants"]]
            for variant in variants:
                yield f"{path}::{variant['name']} exists"
                yield from self.definition(f"{path}::{variant['name']}", variant)
            # A program cannot match the variants of an enum that has no path.
            if is_exhaustive and item["id"] in self.names and path not in OPEN_ENUMS:
                yield f"{path} has only the variants {sorted(it['name'] for it in variants)}"
        else:
            may_grow = kind == "struct" and tagged(inner["kind"])[0] == "plain"
            yield from self.fields(path, inner["kind"], is_exhaustive and not may_grow)
        for id in inner.get("impls", ()):
            yield from self.implementation(path, self.items[id]["inner"]["impl"])

    def fields(self, path: str, layout: Json, is_exhaustive: bool) -> Iterator[str]:
        """Yields the promises of the fields of a struct or a variant."""
        shape, contents = tagged(layout)
        ids = contents or []
        if isinstance(contents, dict):
            ids = contents["fields"] + [None] * contents["has_stripped_fields"]
        fields = self.members(ids)
        for field in fields:
            yield from self.member(f"{path}.{field['name']}", field)
        if is_exhaustive and len(fields) == len(ids):
            yield f"{path} has only the {shape} fields {sorted(it['name'] for it in fields)}"

    def trait(self, path: str, trait: Json) -> Iterator[str]:
        """Yields the promises of a trait to its callers and to its implementors."""
        required = []
        for item in (self.items[id] for id in trait["items"]):
            yield from self.member(f"{path}::{item['name']}", item)
            kind, inner = tagged(item["inner"])
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]
            if not inner[default]:
                required.append(item["name"])
        yield f"{path} requires only {sorted(required)} and <{self.text(trait['bounds'])}>"
        if trait["is_dyn_compatible"]:
            yield f"{path} is dyn compatible"

    def is_internal(self, value: Json) -> bool:
        """Returns whether a type or trait names an item of the library that has no public path."""
        ids: set[int] = set()

        def note(id: int) -> int:
            ids.add(id)
            return id

        renumbered(value, note)
        own = {self.unaliased(id) for id in ids if self.items.get(id, {}).get("crate_id") == 0}
        return not self.has_hidden_members and not own <= set(self.paths.values())

    def implementation(self, path: str, block: Json) -> Iterator[str]:
        """Yields the promises of an `impl` block."""
        trait = block["trait"]
        if trait is None:
            for item in self.members(block["items"]):
                for promise in self.member(f"{path}::{item['name']}", item):
                    # A method that takes unsized types takes the sized ones too.
                    yield from (promise, promise.replace(UNSIZED_BOUND, ""))
        elif self.is_internal(trait) or self.is_internal(block["for"]):
            return
        elif not (block["blanket_impl"] or block["is_negative"]) and (
            not block["is_synthetic"] or trait["path"] in AUTO_TRAITS
        ):
            yield f"{self.text(block['for'])} implements {self.text(trait)}"


def item_name(promise: str) -> str:
    """Returns the item that a promise is about."""
    return promise.split()[0].rstrip(":")


def item_names(promises: set[str]) -> set[str]:
    """Returns the items that the promises are about."""
    return {item_name(it) for it in promises if " implements " not in it}


def main() -> int:
    """Prints each broken promise, with the current ones about the same item."""
    release, current = map(Library, sys.argv[1:3])
    release.name_types_as(release)
    current.name_types_as(release)
    # In a workspace, hidden methods and fields exist for the other crates.
    promised = release.promises(with_hidden_members=len(release.crates) == 1)
    offered = current.promises(with_hidden_members=False)
    kept = current.promises(with_hidden_members=True)
    changed = set(Path(sys.argv[3]).read_text().splitlines())
    broken = sorted(it for it in promised - kept if item_name(it) not in changed)
    added = sorted(kept - promised)
    for promise in broken:
        print(f"released: {promise}")
        for other in added:
            if other.split()[0] == promise.split()[0]:
                print(f"     now: {other}")
    print(f"interface: {len(broken)} of {len(promised)} promises are broken")
    unlisted: set[str] = set()
    for file in sys.argv[4:]:
        listed = set(Path(file).read_text().splitlines())
        unlisted = item_names(offered) - item_names(promised) - listed
        for name in sorted(unlisted):
            print(f"new, but not in {Path(file).name}: {name}")
    return 1 if broken or unlisted or not promised else 0


if __name__ == "__main__":
    sys.exit(main())
