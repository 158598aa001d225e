"""Finds the differences between the outcomes of the releases and of the candidate."""

import enum
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from case import Case, Outcome
from expressions import ExpressionCase
from grammar import Expression

# The note of `validate` for an expression that has different values in these two releases.
NOTE = "changed-expression"
NOTED_RELEASES = ("0.3.0", "0.4.0")

NO_VALUE = "<no value>"


class Kind(enum.Enum):
    EFFECTS = "has other effects"
    REFUSAL = "is refused"
    STRICT = "fails `validate --strict`"
    UNNAMED = f"has another value, and `validate` prints no note `{NOTE}`"


@dataclass(frozen=True)
class Difference:
    case: Case
    kind: Kind
    release: str
    before: Outcome
    after: Outcome
    # The first later version that behaves like the candidate.
    since: str
    # The operands of an expression, with their values in `release`.
    operands: tuple[tuple[Expression, str], ...] = ()


class Verdict(enum.Enum):
    # No author could have wanted the old result.
    CORRECTED = "corrected"
    # The old result could be right. But a release has published the new one, so undoing the change
    # would break the users of that release.
    PUBLISHED = "published"
    # The old result was right for some values and silently wrong for others, and nothing in the
    # file says which was meant. A release has published the refusal or warning.
    AMBIGUOUS = "ambiguous"


@dataclass(frozen=True)
class Entry:
    """An accepted difference."""

    name: str
    verdict: Verdict
    # The version that made the change. The candidate must behave exactly like it.
    since: str
    # A quote from that version's section of the changelog.
    changelog: str
    family: str
    # The case must have one of these traits, which are separated by spaces.
    traits: str
    kind: Kind = Kind.EFFECTS
    condition: Callable[[Difference], bool] = lambda _: True

    def covers(self, found: Difference) -> bool:
        return (
            (found.since, found.case.family, found.kind) == (self.since, self.family, self.kind)
            and not found.case.traits().isdisjoint(self.traits.split())
            and self.condition(found)
        )

    def problems(self, changelog: str, releases: list[str]) -> Iterator[str]:
        section = re.search(rf"(?ms)^## {re.escape(self.since)}\s(.*?)(?=^## |\Z)", changelog)
        if not section or not self.changelog or self.changelog not in " ".join(section[1].split()):
            yield f"{self.name}: the changelog of {self.since} does not say {self.changelog!r}"
        if self.verdict is not Verdict.CORRECTED and self.since not in releases:
            yield f"{self.name}: {self.since} is not released, so it may only correct wrong results"


@dataclass(frozen=True)
class Results:
    # By version, oldest first. A release has no outcome for a case that is too new for it.
    releases: Mapping[str, Mapping[Case, Outcome]]
    candidate: Mapping[Case, Outcome]
    # Where the changelog lists changes that no release has. Never the version of a release.
    next_version: str

    def effects(self, release: str, case: Case) -> tuple[str, ...] | None:
        outcome = self.releases.get(release, {}).get(case)
        return outcome.effects if outcome else None

    def kinds(self, release: str, case: Case) -> set[Kind]:
        """Returns how the candidate differs. Accepting what a release refused is no difference."""
        if self.effects(release, case) is None:
            return set()
        before, after = self.releases[release][case], self.candidate[case]
        if after.effects is None:
            return {Kind.REFUSAL}
        found = {
            Kind.EFFECTS: before.effects != after.effects,
            Kind.STRICT: before.passes_strict and not after.passes_strict,
            Kind.UNNAMED: isinstance(case, ExpressionCase)
            and release == NOTED_RELEASES[0]
            and self.effects(NOTED_RELEASES[1], case) not in (None, before.effects)
            and NOTE not in after.remarks,
        }
        return {kind for kind, holds in found.items() if holds}

    def since(self, release: str, case: Case, kind: Kind) -> str:
        versions = list(self.releases)
        later = versions[versions.index(release) + 1 :]
        for version in later:
            outcome = self.releases[version][case]
            if kind is Kind.STRICT:
                if not outcome.passes_strict:
                    return version
            elif outcome.effects == self.candidate[case].effects:
                return version
        # A release that refused an operand could not show its rule for the operation around it.
        if kind is Kind.EFFECTS and isinstance(case, ExpressionCase):
            for version in later:
                refused = {it for it in case.operands() if self.effects(version, it) is None}
                if self.effects(version, case) is None and refused:
                    return version
        return self.next_version

    def differences(self, release: str, case: Case) -> Iterator[Difference]:
        """Leaves out a difference that an operand explains, because that is judged by itself."""
        kinds = self.kinds(release, case)
        operands = case.operands() if kinds and isinstance(case, ExpressionCase) else []
        explained = {kind for operand in operands for kind in self.kinds(release, operand)}
        if Kind.EFFECTS in explained:
            explained.add(Kind.REFUSAL)
        values = tuple(
            (it.expression, "".join(self.effects(release, it) or [NO_VALUE])) for it in operands
        )
        for kind in Kind:
            if kind in kinds - explained:
                before, after = self.releases[release][case], self.candidate[case]
                since = self.since(release, case, kind)
                yield Difference(case, kind, release, before, after, since, values)

    def counts(self, release: str, family: str) -> "Counts":
        ran = [it.effects for case, it in self.releases[release].items() if case.family == family]
        compared = [effects for effects in ran if effects is not None]
        # The effects of an expression are its lines of the ledger.
        marker = "" if family == ExpressionCase.family else ": ledger "
        written = [it for it in compared if it != ("skipped",) and marker in "\n".join(it)]
        return Counts(len(ran), len(compared), len(written))


@dataclass(frozen=True)
class Counts:
    generated: int
    # The release accepted these cases.
    compared: int
    # In these, a task also wrote to the ledger.
    written: int

    def is_vacuous(self) -> bool:
        """Two binaries also agree if a broken generator or machine makes every case fail."""
        return self.written * 5 < self.generated * 2
