"""SQL scripts for SQLite. Python's own driver creates the tables and reads the rows back."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from random import Random

from case import FOLDER, LEDGER, Case, Json, without_one, workflow_file

SETUP = """\
create table sales (id integer primary key, region text, code text, amount real, day text);
create table lines (sale integer references sales on delete cascade);
create table notes (value);
insert into sales values (1, 'eu', '007', 9.5, '2026-03-29'), (2, 'us', '7', 10, '2026-03-28'),
  (3, 'asia', '1.10', 0, '2026-03-29'), (4, null, '10', null, null);
insert into lines values (1), (2);
"""

PARAMS = {
    "size": {"type": "int", "default": 7},
    "code": {"type": "string", "default": "007"},
    "full": {"type": "bool", "default": False},
    "regions": ["eu", "us"],
}

BOUND: Json = {
    "integer": 7,
    "fraction": 9.5,
    "boolean": True,
    "digits": "007",
    "quotes": "it's; -- :not",
    "size": "${{ params.size }}",
    "code": "${{ params.code }}",
    "full": "${{ params.full }}",
    "missing": "${{ none }}",
    "day": "${{ ds }}",
    "time": "${{ run.logical_time }}",
    "list": ["eu", "asia"],
    "regions": "${{ params.regions }}",
}
LISTS = ["list", "regions"]
SCALARS = [name for name in BOUND if name not in LISTS]

# `:VALUE`, `:LIST` and `FILTER` are drawn anew for each use.
FILTERS = [
    "code = :VALUE",
    ":VALUE = sales.code",
    "amount > :VALUE",
    "code <> :VALUE",
    "day = :day",
    "day < date(:time)",
    "id in (1, :VALUE)",
    "(:VALUE is null or region = 'eu')",
    "amount between 1 and cast(:VALUE as real) + 3",
    "region in (select value from json_each(:LIST))",
]
STATEMENTS = {
    "insert": "insert into notes values (:VALUE), (:VALUE)",
    "compute": "insert into notes values (:VALUE + 1), (:VALUE || 'x'), (:VALUE > :VALUE)",
    "store-list": "insert into notes values (:LIST)",
    "update": "UPDATE sales SET amount = amount * 2 WHERE FILTER",
    "update-all": "update sales set code = :VALUE",
    "delete": "delete from sales where FILTER",
    "delete-all": "delete from lines",
    "in-list": "update sales set amount = -1 where region in (:LIST)",
    "not-in-list": "delete from sales where region not in (:LIST)",
    "upsert": "insert into sales (id) values (1) on conflict do update set code = :VALUE",
    "replace": "replace into sales (id, code) values (2, :VALUE)",
    "returning": "update sales set region = 'new' where FILTER returning id, code",
    "with": "with old as (select id from sales where FILTER) delete from sales where id in old",
    "case": "update sales set region = case when FILTER then 'begin' else 'end' end",
    "literal": "insert into notes values ('a;b'), ('12:30 :x ?'), ('it''s -- \\'), (x'00ff')",
    "comment": "-- commit; it's :x?\ninsert /* ; :y */ into notes values ('commented')",
    "identifier": 'create table "a;b" as select id as [c;d], code as `e:f` from sales',
    "trigger": "create trigger log after update on sales begin"
    " insert into notes values (case when new.id > 1 then old.code end); select 1; end",
    "alter": "alter table sales add column extra default 'x'",
    "temporary": "create temp table kept as select 5; insert into notes select * from kept",
    "savepoint": "savepoint a; delete from sales; rollback to a; release a",
    "select": "select id, code, amount from sales where FILTER order by id",
    "aggregate": "select count(*) as n, sum(amount) as total, :VALUE as bound from sales",
    "json": "select json_object('a', :VALUE) ->> '$.a' as a, 9007199254740993 as big",
    "duplicate-key": "insert into sales (id) values (9), (9)",
    "foreign-key": "insert into lines values (99)",
}
FRAMES = ["SCRIPT"] * 6 + [
    "SCRIPT;\n-- done",
    "begin;\nSCRIPT;\ncommit",
    "BEGIN IMMEDIATE TRANSACTION;\nSCRIPT;\nEND;",
    "begin;\nSCRIPT;\nrollback",
    "insert into notes values ('early');\ncommit;\nSCRIPT",
    "pragma foreign_keys = off;\nSCRIPT",
    "SCRIPT;\nvacuum",
]
OPTIONS: Json = {"transaction": False, "once": True, "expect": "response.affected > 1"}


@dataclass(frozen=True)
class Script(Case):
    family = "sql"

    edition: int
    # The name and the text of each statement.
    statements: tuple[tuple[str, str], ...]
    frame: str
    options: tuple[str, ...]

    def source(self) -> str:
        query = self.frame.replace("SCRIPT", ";\n".join(text for _, text in self.statements))
        sql: Json = {"connection": f"sqlite:{FOLDER}/case.db", "query": query}
        if bound := {name: BOUND[name] for name in re.findall(r":(\w+)", query) if name in BOUND}:
            sql["params"] = bound
        sql |= {option: OPTIONS[option] for option in self.options}
        outputs = {"rows": "${{ response.rows }}", "affected": "${{ response.affected }}"}
        report: Json = {"id": "report", "needs": "load", "run": f'echo "$V" >>{LEDGER}'}
        report["env"] = {"V": "${{ tasks.load.outputs }}"}
        tasks = [{"id": "load", "sql": sql, "outputs": outputs}, report]
        return workflow_file(self.edition, {"params": PARAMS}, tasks)

    def other_files(self) -> Mapping[str, str]:
        return {"setup.sql": SETUP}

    def oldest_release(self) -> str:
        # The default build of 0.1.0 has no SQL tasks.
        return "0.2.0" if self.edition == 1 else "0.3.0"

    def traits(self) -> frozenset[str]:
        return frozenset([*self.options, *(name for name, _ in self.statements)])

    def smaller(self) -> Iterator[Case]:
        yield from (replace(self, statements=it) for it in without_one(self.statements) if it)
        yield from (replace(self, options=it) for it in without_one(self.options))
        if self.frame != "SCRIPT":
            yield replace(self, frame="SCRIPT")


def statement(random: Random, name: str) -> tuple[str, str]:
    text = STATEMENTS[name].replace("FILTER", random.choice(FILTERS))
    text = re.sub(":VALUE", lambda _: f":{random.choice(SCALARS)}", text)
    return name, text.replace(":LIST", f":{random.choice(LISTS)}")


def generate(random: Random, count: int) -> Iterator[Case]:
    for index in range(count):
        names = random.sample(list(STATEMENTS), random.randint(1, 4))
        statements = tuple(statement(random, name) for name in names)
        options = tuple(option for option in OPTIONS if random.random() < 0.15)
        yield Script(1 + index % 2, statements, random.choice(FRAMES), options)
