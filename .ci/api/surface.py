"""Describes the public API of a set of crates as facts, and compares two such descriptions."""

from collections import defaultdict
from collections.abc import Set as AbstractSet

from crates import Crates, Definition, Json
from scope import Scope, type_parameters

# Compiler-implemented traits that programs cannot name on stable Rust, or that any private
# `dyn` field would remove.
IGNORED_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"}


class Surface:
    """What programs can rely on, including items that are hidden from the documentation."""

    def __init__(self, crates: Crates, released_paths: AbstractSet[str] = frozenset()) -> None:
        """Describes `crates`.

        An item with several public paths is named by one of `released_paths`, so that moving or
        renaming it behind a re-export or an alias makes no difference.
        """
        self._crates = crates
        # Facts that must stay true, such as a path, a signature or a trait implementation.
        self.offers: set[str] = set()
        # Lists that must not grow, such as the fields of a struct literal or a function's bounds.
        self._demands: dict[str, set[str]] = defaultdict(set)
        # Implementations that come from a blanket `impl`. Their associated types are generic, and
        # cannot be compared with concrete ones.
        self._blankets: set[str] = set()

        # The `internal` modules are not part of the API.
        exports = [it for it in crates.exports() if "internal" not in it.path.split("::")]
        self.paths = {export.path for export in exports}
        paths: dict[Definition, set[str]] = defaultdict(set)
        for export in exports:
            paths[export.definition].add(export.path)
        names = {it: min(each & released_paths or each) for it, each in paths.items()}
        for definition, name in names.items():
            if definition in crates.items:
                crate, item = crates.items[definition]
                self._describe(Scope(crates, names, crate), item, name)
        for path, definition, is_alias in exports:
            name = names[definition]
            self.offers.add(path if path == name else f"{path} = {name}")
            # An alias does not provide the constructor of a tuple or unit struct.
            if not is_alias and self._demands.get(fields_of(name), set()) & {"(tuple)", "(unit)"}:
                self.offers.add(f"the constructor {path}")

    def breaks(self, new: "Surface") -> list[str]:
        """Returns the differences that can stop a program written for this API from compiling."""
        found = [
            f"removed or changed: {offer}"
            for offer in self.offers - new.offers
            if offer.partition(": type ")[0] not in new._blankets
        ]
        for what, before in self._demands.items():
            if added := new._demands.get(what, before) - before:
                found.append(f"added to {what}: {', '.join(sorted(added))}")
        return sorted(found)

    def _describe(self, scope: Scope, item: Json, name: str) -> None:
        [(kind, inner)] = item["inner"].items()
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        if isinstance(inner, dict) and "generics" in inner:
            scope = scope.within(inner["generics"])
            self._describe_generics(scope, inner["generics"], name, kind)
        match kind:
            case "struct" | "variant":
                self._describe_fields(scope, inner["kind"], name, is_exhaustive)
            case "enum":
                variants = self._crates.public(scope.crate, inner["variants"])
                if is_exhaustive:
                    self.offers.add(f"exhaustive match on {name}")
                    self._demands[f"the variants of {name}"] = {it["name"] for it in variants}
                self._describe_members(scope, variants, name)
            case "trait":
                self._describe_trait(scope, inner, name)
            case "function":
                self._describe_function(scope, inner, name)
            case "assoc_const" if item["name"] == "ALL" and "array" in inner["type"]:
                # The list of an enum's variants grows with the enum, which is checked separately.
                self.offers.add(f"{name}: [{scope.type(inner['type']['array']['type'])}; _]")
            case "constant" | "assoc_const" | "static" | "type_alias":
                self.offers.add(f"{name}: {scope.type(inner['type'])}")
            case "assoc_type":
                self._fix_bounds(name, {f"Self: {it}" for it in scope.bounds(inner["bounds"])})
        if kind in ("struct", "enum", "trait"):
            impls = inner["implementations" if kind == "trait" else "impls"]
            for impl in self._crates.public(scope.crate, impls):
                outside = Scope(self._crates, scope.names, scope.crate)
                self._describe_impl(outside, impl["inner"]["impl"], name)

    def _describe_members(self, scope: Scope, members: list[Json], name: str) -> None:
        for member in members:
            self.offers.add(f"{name}::{member['name']}")
            self._describe(scope, member, f"{name}::{member['name']}")

    def _describe_generics(self, scope: Scope, generics: Json, name: str, kind: str) -> None:
        required = [it for it in type_parameters(generics) if not it["kind"]["type"]["default"]]
        self.offers.add(f"{name}: {len(required)} type parameters")
        if kind != "function":
            lifetimes = [it for it in generics["params"] if "lifetime" in it["kind"]]
            self.offers.add(f"{name}: {len(lifetimes)} lifetime parameters")
        self._limit_bounds(name, scope.predicates(generics))

    def _limit_bounds(self, name: str, bounds: set[str]) -> None:
        """Records bounds that may be relaxed. `?Sized` is itself a relaxation."""
        relaxed = {bound for bound in bounds if bound.endswith("?Sized")}
        self.offers |= {f"{name} where {bound}" for bound in relaxed}
        self._demands[f"the bounds of {name}"] |= bounds - relaxed

    def _fix_bounds(self, name: str, bounds: set[str]) -> None:
        """Records bounds that both callers and implementations rely on."""
        self._limit_bounds(name, bounds)
        self.offers |= {f"{name} where {bound}" for bound in bounds}

    def _describe_fields(self, scope: Scope, shape: Json, name: str, is_exhaustive: bool) -> None:
        body: Json
        form, body = ("unit", []) if isinstance(shape, str) else next(iter(shape.items()))
        is_named = isinstance(body, dict)
        fields = self._crates.public(scope.crate, body["fields"] if is_named else body)
        for field in fields:
            self.offers.add(f"{name}.{field['name']}: {scope.type(field['inner']['struct_field'])}")
        has_private = body["has_stripped_fields"] if is_named else None in body
        if is_exhaustive and not has_private:
            self.offers.add(f"literal and exhaustive pattern of {name}")
            self._demands[fields_of(name)] = {f"({form})", *(field["name"] for field in fields)}

    def _describe_function(self, scope: Scope, function: Json, name: str) -> None:
        header, inputs = function["header"], function["sig"]["inputs"]
        signature = scope.signature([it for _, it in inputs], function["sig"]["output"])
        self.offers.add(f"{name}: {'async ' if header['is_async'] else ''}{signature}")
        if header["is_const"]:
            self.offers.add(f"{name}: const")
        if inputs and inputs[0][0] == "self":
            self.offers.add(f"{name}: method")
        self._limit_bounds(name, {"unsafe"} if header["is_unsafe"] else set())

    def _describe_trait(self, scope: Scope, trait: Json, name: str) -> None:
        members = self._crates.public(scope.crate, trait["items"])
        self._describe_members(scope, members, name)
        self._fix_bounds(name, {f"Self: {it}" for it in scope.bounds(trait["bounds"])})
        if trait["is_dyn_compatible"]:
            self.offers.add(f"dyn {name}")
        defaults = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        required = self._demands[f"the required items of {name}"]
        for member in members:
            [(kind, inner)] = member["inner"].items()
            if not inner[defaults[kind]]:
                required.add(member["name"])
            if generics := inner.get("generics"):
                bounds = scope.within(generics).predicates(generics)
                self._fix_bounds(f"{name}::{member['name']}", bounds)

    def _describe_impl(self, scope: Scope, impl: Json, name: str) -> None:
        if not impl["blanket_impl"]:
            scope = scope.within(impl["generics"])
        subject = scope.type(impl["for"])
        scope = scope.binding({"Self": subject})
        members = self._crates.public(scope.crate, impl["items"])
        if not impl["trait"]:
            self._describe_members(scope, members, name)
            for member in members:
                self._limit_bounds(f"{name}::{member['name']}", scope.predicates(impl["generics"]))
            return
        trait = self._crates.definition(scope.crate, impl["trait"]["id"])
        is_foreign_blanket = impl["blanket_impl"] and trait not in self._crates.items
        if impl["is_negative"] or is_foreign_blanket or trait[-1] in IGNORED_TRAITS:
            return
        header = f"impl {scope.path(impl['trait'])} for {subject}"
        self.offers.add(header)
        if impl["blanket_impl"]:
            self._blankets.add(header)
        elif not impl["is_synthetic"]:
            self._limit_bounds(header, scope.predicates(impl["generics"]))
            for member in members:
                if associated := member["inner"].get("assoc_type"):
                    written = scope.type(associated["type"])
                    self.offers.add(f"{header}: type {member['name']} = {written}")


def fields_of(name: str) -> str:
    return f"the fields of {name}"
