"""Renders rustdoc's types and bounds as text that is equal for equivalent spellings."""

from dataclasses import dataclass, field, replace

from crates import Crates, Definition, Json

# Stands for a private or internal type. Programs cannot write its name, so the name can change.
UNNAMED = "<unnamed>"


@dataclass(frozen=True)
class Scope:
    """The context of an item: its crate, and the meaning of `Self` and of type parameters."""

    crates: Crates
    # The name by which each exported item is rendered.
    names: dict[Definition, str]
    crate: str
    generics: dict[str, str] = field(default_factory=dict)

    def within(self, generics: Json) -> "Scope":
        """Adds type parameters. They are numbered, so that renaming one makes no difference."""
        numbered = enumerate(type_parameters(generics), len(self.generics))
        return self.binding({parameter["name"]: f"T{number}" for number, parameter in numbered})

    def binding(self, generics: dict[str, str]) -> "Scope":
        return replace(self, generics=self.generics | generics)

    def predicates(self, generics: Json) -> set[str]:
        """Renders the bounds on type parameters and those in the `where` clause alike."""
        found = [
            ({"generic": parameter["name"]}, parameter["kind"]["type"]["bounds"])
            for parameter in type_parameters(generics)
        ]
        for predicate in generics["where_predicates"]:
            if inner := predicate.get("bound_predicate"):
                found.append((inner["type"], inner["bounds"]))
        return {f"{self.type(subject)}: {it}" for subject, each in found for it in self.bounds(each)}

    def bounds(self, bounds: list[Json]) -> list[str]:
        traits = [bound["trait_bound"] for bound in bounds if "trait_bound" in bound]
        found = ["?Sized" if it["modifier"] == "maybe" else self.path(it["trait"]) for it in traits]
        return sorted(found) + ["'static" for it in bounds if it.get("outlives") == "'static"]

    def signature(self, inputs: list[Json], output: Json) -> str:
        return f"fn({self._list(inputs)}) -> {self.type(output)}"

    def path(self, path: Json) -> str:
        """Renders a named type or trait with its arguments, and expands aliases."""
        definition = self.crates.definition(self.crate, path["id"])
        private = UNNAMED if definition in self.crates.items else "::".join(definition[1:])
        name = self.names.get(definition, private)
        match path["args"]:
            case {"parenthesized": call}:
                return f"{name} {self.signature(call['inputs'], call['output'])}"
            case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
                types = [it["type"] for it in arguments if "type" in it]
                types += [it["binding"].get("equality", {}).get("type") for it in constraints]
            case _:
                types = []
        if found := self.crates.alias(definition):
            crate, alias = found
            parameters = [parameter["name"] for parameter in type_parameters(alias["generics"])]
            given = dict(zip(parameters, map(self.type, types)))
            return replace(self, crate=crate, generics=given).type(alias["type"])
        return f"{name}<{self._list(types)}>" if types else name

    def type(self, node: Json) -> str:
        """Renders a type. Lifetimes other than `'static` are omitted."""
        match node:
            case None:
                return "()"
            case {"resolved_path": path}:
                return self.path(path)
            case {"generic": str(name)} | {"primitive": str(name)}:
                return self.generics.get(name, name)
            case {"tuple": parts}:
                return f"({self._list(parts)})"
            case {"slice": element}:
                return f"[{self.type(element)}]"
            case {"array": array}:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case {"borrowed_ref": reference}:
                mutable = "mut " if reference["is_mutable"] else ""
                return f"&{static(reference)}{mutable}{self.type(reference['type'])}"
            case {"impl_trait": bounds}:
                return f"impl {' + '.join(self.bounds(bounds))}"
            case {"dyn_trait": dyn}:
                traits = sorted(self.path(it["trait"]) for it in dyn["traits"])
                return f"dyn {static(dyn)}{' + '.join(traits)}"
            case {"function_pointer": {"sig": signature}}:
                return self.signature([it for _, it in signature["inputs"]], signature["output"])
            case {"qualified_path": path}:
                return f"{self.type(path['self_type'])}::{path['name']}"
        raise ValueError(f"unsupported type in rustdoc's output: {node}")

    def _list(self, types: list[Json]) -> str:
        return ", ".join(map(self.type, types))


def type_parameters(generics: Json) -> list[Json]:
    """Returns the declared type parameters, without those that stand for `impl Trait` arguments."""
    parameters = (it for it in generics["params"] if "type" in it["kind"])
    return [it for it in parameters if not it["kind"]["type"]["is_synthetic"]]


def static(node: Json) -> str:
    return "'static " if node["lifetime"] == "'static" else ""
