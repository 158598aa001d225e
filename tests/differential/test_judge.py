"""Checks that the judge fails when it must. `scripts/compare-releases` runs these tests first."""

import unittest
from dataclasses import replace

from case import Case, Outcome
from expressions import ExpressionCase
from grammar import Expression
from judge import NOTE, Entry, Kind, Results, Verdict
from sql import Script

LEAF = ExpressionCase(Expression("date", "built-in", "ds"), 1)
SLICE = ExpressionCase(Expression("digits", "slice", "$[:4]", (LEAF.expression,)), 1)
SCRIPT = Script(1, (("delete", "delete from lines"),), "SCRIPT", ())
A, B, C = (Outcome((value,), passes_strict=True) for value in "abc")
REFUSED = Outcome(None, passes_strict=False)
ENTRY = Entry("entry", Verdict.PUBLISHED, "0.4.0", "Rows change.", "sql", "delete")


def results(rows: dict[Case, tuple[Outcome, Outcome, Outcome]]) -> Results:
    old, newest, candidate = ({case: row[at] for case, row in rows.items()} for at in range(3))
    return Results({"0.3.0": old, "0.4.0": newest}, candidate, "0.5.0")


def kinds(case: Case, old: Outcome, newest: Outcome, candidate: Outcome) -> set[Kind]:
    return results({case: (old, newest, candidate)}).kinds("0.3.0", case)


class JudgeTest(unittest.TestCase):
    def test_new_refusal_differs_but_new_acceptance_does_not(self) -> None:
        self.assertEqual(kinds(SCRIPT, A, A, REFUSED), {Kind.REFUSAL})
        self.assertEqual(kinds(SCRIPT, REFUSED, REFUSED, A), set())

    def test_new_warning_differs(self) -> None:
        self.assertEqual(kinds(SCRIPT, A, A, replace(A, passes_strict=False)), {Kind.STRICT})

    def test_changed_expression_needs_a_note(self) -> None:
        self.assertEqual(kinds(LEAF, A, B, B), {Kind.EFFECTS, Kind.UNNAMED})
        self.assertEqual(kinds(LEAF, A, B, replace(B, remarks=frozenset([NOTE]))), {Kind.EFFECTS})

    def test_entry_covers_only_the_result_of_its_release(self) -> None:
        for candidate, is_covered in (B, True), (C, False), (REFUSED, False):
            (found,) = results({SCRIPT: (A, B, candidate)}).differences("0.3.0", SCRIPT)
            self.assertEqual(ENTRY.covers(found), is_covered)
            self.assertFalse(replace(ENTRY, traits="insert").covers(found))

    def test_old_change_of_an_operand_hides_no_new_change(self) -> None:
        found = results({LEAF: (A, B, B), SLICE: (A, B, C)})
        self.assertEqual([it.kind for it in found.differences("0.4.0", SLICE)], [Kind.EFFECTS])

    def test_entry_needs_its_own_section_of_the_changelog(self) -> None:
        self.assertFalse(list(ENTRY.problems("## 0.4.0\n- Rows\n  change.", ["0.4.0"])))
        self.assertTrue(list(ENTRY.problems("## 0.4.0\n## 0.3.0\n- Rows change.", ["0.4.0"])))

    def test_unreleased_change_must_be_a_correction(self) -> None:
        self.assertTrue(list(ENTRY.problems("## 0.4.0\n- Rows change.", ["0.3.0"])))

    def test_agreement_without_work_is_vacuous(self) -> None:
        for outcome in REFUSED, Outcome(("submit: task load failed",)):
            found = results({SCRIPT: (outcome, outcome, outcome)})
            self.assertTrue(found.counts("0.4.0", "sql").is_vacuous())
