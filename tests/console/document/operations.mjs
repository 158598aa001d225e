// Each case is a diff: the operation must change the lines marked `<` into those marked `>`, and
// leave every other byte alone.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EditError } from '../../../api/ui/editor/document.js'
import { open } from './open.mjs'

const side = (diff, other) => diff.slice(1).split('\n').filter(line => line[0] !== other).map(line => line.slice(2)).join('\n')

/** Runs the case with and without a line break at the end of the file. */
function edits(name, operation, diff) {
  test(name, () => {
    for (const trim of [text => text, text => text.replace(/\n$/, '')]) {
      const [before, after] = ['>', '<'].map(other => trim(side(diff, other)))
      const doc = open(before)
      operation(doc)
      assert.equal(doc.text(), after)
      doc.undo()
      assert.equal(doc.text(), before)
    }
  })
}

function refuses(name, operation, text, message) {
  test(`refuses ${name}`, () => {
    const doc = open(text)
    assert.throws(() => operation(doc), error => error instanceof EditError && message.test(error.message))
    assert.equal(doc.text(), text)
    assert.equal(doc.canUndo(), false)
  })
}

const addC = doc => doc.addTask({ id: 'c', run: 'three' })

edits('adds a task after the last one and before the next section', addC, `
  tasks:
    - id: a
      run: |
        one
      # about a
>   - id: c
>     run: three

  # The results.
  outputs: {}
`)
edits('a number stays a number, and a string stays a string', doc => doc.batch(() => {
  const values = { a: '2.5', b: '2.0', c: { default: '0.50' }, d: '2.5', e: '7' }
  for (const [name, value] of Object.entries(values)) doc.setField(null, ['params', name], value)
}), `
  params:
<   a: 1.0
<   b: 1.5
<   c: 0.50
<   d: "1.0"
<   e: 6
>   a: 2.5
>   b: 2.0
>   c:
>     default: 0.50
>   d: "2.5"
>   e: "7"
  run: one
`)
edits('adds a task with the same spacing and indentation', addC, `
  steps:
  -   id: a
      run: one

  # about b
  -   id: b
      run: two
>
> -   id: c
>     run: three
`)
edits('adds a one-line task among one-line tasks', doc => doc.addTask({ id: 'c', run: 'a, b' }, { after: 'a' }), `
  tasks:
    - {id: a, run: one} # first
>   - {id: c, run: "a, b"}
    - {id: b, run: two}
`)
edits('adds a task to a mapping of tasks', addC, `
  jobs:
      a:
          run: one
>     c:
>         run: three
`)
edits('adds a task to an empty list', addC, `
< tasks: [] # none yet
> tasks: # none yet
>   - id: c
>     run: three
`)
edits('adds the list of tasks', addC, `
  name: x
> tasks:
>   - id: c
>     run: three
`)
edits('keeps JSON valid', doc => doc.batch(() => { addC(doc); doc.addDependency('c', 'a') }), `
  {
    "tasks": [
      {
        "id": "a",
>       "needs": "c",
        "run": "one"
<     }
>     },
>     {"id":"c","run":"three"}
    ]
  }
`)

edits('renames a task in the scheduling rules', doc => doc.renameTask('a', 'z'), `
< result_from: [a]
> result_from: [z]
  tasks:
<   - {id: s, may_skip: a}
<   - {id: a}
<   - {id: b, teardown_of: a, requires: [{tasks: [a]}], for_each: {paired_with: a}}
>   - {id: s, may_skip: z}
>   - {id: z}
>   - {id: b, teardown_of: z, requires: [{tasks: [z]}], for_each: {paired_with: z}}
`)

edits('deletes a task and every reference to it', doc => doc.deleteTask('a'), `
< allow_overrides: [tasks.a, vars.x]
> allow_overrides: [vars.x]
  tasks:
    - id: pick
<     switch: [{when: x, then: a}, {else: [a, b]}]
>     switch: [{when: x, then: []}, {else: [b]}]

    # This comment may describe a whole section.
<   - id: a # gone
<     name: First step
<     run: one
<     # also gone
    - id: b
<     needs: First step
<     inputs: {from: a, to: raw}
      run: two
    - id: c
      depends_on:
<       - a # why
        - b # because
<     inputs: [a, {task: b}]
>     inputs: [{task: b}]
`)
edits('deletes a task with one of the blank lines around it', doc => doc.deleteTask('b'), `
  tasks:
    - id: a

<   - id: b
<
    - id: c
`)
edits('deletes the first task with the blank line below it', doc => doc.deleteTask('a'), `
  tasks:
<   - id: a
<
    - id: b
`)
edits('deletes the only task', doc => doc.deleteTask('a'), `
< tasks: # all
<   - id: a
<     run: one
> tasks: [] # all
`)

edits('renames a task in references and expressions, but not in other text', doc => doc.renameTask('a', 'first'), `
  tasks:
<   - id: 'a' # a
>   - id: 'first' # a
      run: echo a tasks.a
    - id: ab
<     needs: ["a"]
>     needs: ["first"]
<     inputs: {task: a, to: a}
>     inputs: {task: first, to: a}
<     when: tasks.a.state == "tasks.a" and tasks.ab.x and params.tasks.a
>     when: tasks.first.state == "tasks.a" and tasks.ab.x and params.tasks.a
      env: {when: tasks.a}
      run: >
        a tasks.a
<       \${{ tasks['a'].outputs.a }} \${{# tasks.a #}}
>       \${{ tasks['first'].outputs.a }} \${{# tasks.a #}}
<       \${% if tasks.a.outputs.x %}a\${% endif %}
>       \${% if tasks.first.outputs.x %}a\${% endif %}
< outputs: {a: "\${{ tasks.a.outputs.a }}\\x21"}
> outputs: {a: "\${{ tasks.first.outputs.a }}\\x21"}
`)
edits('renames to an id that needs brackets in expressions', doc => doc.renameTask('a', 'a-1'), `
  tasks:
<   a: {run: one}
>   a-1: {run: one}
    env:
<     needs: a
<     when: tasks.a.outputs.go
>     needs: a-1
>     when: tasks["a-1"].outputs.go
`)
edits('keeps the code of a renamed imported task', doc => doc.renameTask('a', 'z'), `
< origin: {tasks: {a: 12392697706}}
< tasks: [{id: a}]
> origin: {tasks: {z: 12392697706}}
> tasks: [{id: z}]
`)
edits('renames through an anchor', doc => doc.renameTask('a', 'z'), `
  tasks:
<   - name: a
<   - &b {id: b, needs: &up [a]}
>   - name: z
>   - &b {id: b, needs: &up [z]}
    - {id: c, needs: *up}
    - {<<: *b, id: d}
`)
edits('quotes an id that looks like a number', doc => doc.renameTask('007', '1'), `
  tasks:
<   - id: 007
<   - {id: b, needs: 007}
>   - id: "1"
>   - {id: b, needs: "1"}
`)

const NEEDS = [
  ['', 'needs: c'],
  ['needs:', 'needs: c'],
  ['needs: [] # none', 'needs: [c] # none'],
  ['needs: a # why', 'needs: [a, c] # why'],
  ["dependsOn: 'a'", "dependsOn: ['a', 'c']"],
  ['deps: [ "a" ]', 'deps: [ "a", "c" ]'],
  ['needs:\n    - a # why\n    # more', 'needs:\n    - a # why\n    - c\n    # more'],
  ['needs: [\n      a # why\n    ]', 'needs: [\n      a, # why\n      c\n    ]'],
  ['needs: [\n      a,\n    ]', 'needs: [\n      a,\n      c,\n    ]'],
  ['needs:\n      a', 'needs: [a, c]'],
]
const withNeeds = needs => `tasks:\n  - id: a\n  - id: c\n  - id: d\n  - id: b\n${needs && `    ${needs}\n`}    run: two\n`
test('adds a dependency in every syntax', () => {
  for (const [before, after] of NEEDS) {
    const doc = open(withNeeds(before))
    doc.addDependency('c', 'b')
    assert.equal(doc.text(), withNeeds(after))
  }
})
test('removes a dependency in every syntax', () => {
  for (const [before, after] of [
    ['needs: c', ''],
    ['needs:\n      - c', ''],
    ['needs: [c, a]', 'needs: [a]'],
    ['needs: [a,c,d]', 'needs: [a,d]'],
    ['needs: [ a, c ] # why', 'needs: [ a ] # why'],
    ['needs: [c, a, c]', 'needs: [a]'],
    ['needs: [a, # why\n      c]', 'needs: [a, # why\n      ]'],
    ['needs: [a, c, # why\n      d]', 'needs: [a, # why\n      d]'],
    ['needs: [\n      a, # why\n      c # gone\n    ]', 'needs: [\n      a # why\n    ]'],
    ['needs:\n    # why\n    - c\n    - a', 'needs:\n    # why\n    - a'],
  ]) {
    const doc = open(withNeeds(before))
    doc.removeDependency('c', 'b')
    assert.equal(doc.text(), withNeeds(after))
  }
})
edits('removes the key that shares its line with the dash', doc => doc.removeDependency('a', 'b'), `
  tasks:
    - id: a
<   - needs: a
<     # about b
>   - # about b
      id: b
`)
edits('removes a branch of a switch', doc => doc.removeDependency('a', 'b'), `
  tasks:
    - id: a
      switch:
<       - {when: x, then: [b, c]}
>       - {when: x, then: [c]}
    - id: b
    - id: c
`)
edits('keeps an implied dependency when it adds one', doc => doc.addDependency('a', 'c'), `
  order: sequential
  tasks:
    - id: a
    - id: b
    - id: c
>     needs: [b, a]
`)
edits('removes an implied dependency', doc => doc.removeDependency('a', 'b'), `
  order: sequential
  tasks:
    - id: a
    - id: b
>     needs: []
`)
edits('keeps the trigger rule of the task after a switch', doc => doc.removeDependency('b', 'd'), `
  order: sequential
  tasks:
    - {id: a, switch: [{when: x, then: b}, {else: c}]}
    - id: b
    - id: c
    - id: d
>     needs: [a, c]
>     trigger_rule: none_failed_min_one_success
`)

edits('sets fields in place', doc => doc.batch(() => {
  doc.setField('a', ['run'], 'one\n\n  two\n')
  doc.setField('a', ['retry'], { limit: 3, delay: '5s' })
  doc.setField('a', ['env', 'B'], "it's")
  doc.setField('a', ['env', 'C'], '${{ params.c }}')
  doc.setField('a', ['timeout'], '90s')
  doc.setField('a', ['limits', 'cpu'], 2)
}), `
  tasks:
    - id: a
<     command: one # script
>     command: | # script
>       one
>
>         two
<     retry:   2 # twice
>     retry: # twice
>       limit: 3
>       delay: 5s
<     env: {A: 1.10, B: 'x'}
>     env: {A: 1.10, B: 'it''s', C: "\${{ params.c }}"}
<     timeout-minutes: 5
>     timeout: 90s
>     limits:
>       cpu: 2
`)
edits('changes one line of a script', doc => doc.setField('a', ['run'], 'one\n2 + 2\nthree\n'), `
  tasks:
    - id: a
      run: | # header
            one
<           two
>           2 + 2
            three

      shell: sh
`)
edits('changes only the differences in a nested value', doc => doc.setField('a', ['http'], { headers: { New: 'y' }, url: 'u', method: 'PUT' }), `
  tasks:
    - id: a
      http:
        url: "u" # where
        headers:
<         Old: y # renamed
>         New: y # renamed
<       method: POST
>       method: PUT
`)
edits('replaces a mapping with its shorthand', doc => doc.setField('a', ['retry'], 3), `
  tasks:
    - id: a
<     retry: # policy
<       limit: 2
>     retry: 3 # policy
`)
edits('edits list items', doc => doc.batch(() => {
  doc.setField('a', ['inputs', 0], { task: 'x', to: 'raw' })
  doc.setField('a', ['inputs', 1], 'y')
  doc.setField('a', ['inputs', 2, 'task'], 'z')
}), `
  tasks:
    - id: a
      inputs:
<       - x
<       - task: y
<         to: raw
>       - task: x
>         to: raw
>       - y
>       - task: z
`)
edits('removes a field and its empty parents', doc => doc.removeField('a', ['http', 'headers', 'A']), `
  tasks:
    - id: a
      http:
<       headers:
<         A: |
<           one
        url: u
`)
edits('overrides a merged value', doc => doc.setField('b', ['run'], 'two'), `
  tasks:
    - &a
      id: a
      run: one
    - <<: *a
      id: b
>     run: two
`)
edits('keeps the id of a task that has only a name', doc => doc.setField('load_data', ['name'], 'Load'), `
  tasks:
<   - name: Load data
>   - id: load_data
>     name: Load
`)
edits('sets fields of the workflow and of its single task', doc => doc.batch(() => {
  doc.setField(null, ['name'], 'new')
  doc.setField(null, ['schedule'], '*/5 * * * *')
  doc.removeField(null, ['timezone'])
  doc.setField('main', ['run'], 'two')
}), `
  # Header.
< dag_id: old
< tz: UTC
< run: one
> dag_id: new
> schedule: "*/5 * * * *"
> run: two
`)

test('every string survives in every position', () => {
  const strings = ['', ' ', 'true', 'null', '~', '1.0', '0x1f', '- a', 'a: b', 'a #b', '#', '*a', '&a', '!a', '[', 'a]', '"', "'", '\\', '<<', '---', '%', '@',
    '|', 'a\tb', '\ta\n', ' a\nb', 'a\n\n', '\na', 'a \n b ', 'a\n ', 'a\r\nb', '\0\x7f\u0085\u2028\ufeff', '日本語 🙂', '__proto__', '# a\n--- b\n']
  for (const layout of ['A: x\n', "A: 'x'\n", 'A: "x y"\n', 'A: |\n        x\n', 'A: >-\n        x\n        y\n', 'A:\n', '{A: x}\n', '{A}\n']) {
    for (const string of strings) {
      const doc = open(`tasks:\n  - id: a\n    env:\n      ${layout}\n  # next\n  - id: b\n`)
      doc.setField('a', ['env', 'A'], string)
      doc.setField('a', ['env', string], [string])
      assert.deepEqual(doc.model().tasks[0].data.env, Object.fromEntries([['A', string], [string, [string]]]))
      assert.match(doc.text(), /\n\n {2}# next\n/)
    }
  }
})

const CHAIN = 'tasks:\n  - id: a\n  - {id: b, needs: a}\n  - {id: c, needs: b}\n'
const SHARED = 'tasks:\n  - &a {id: a, env: &env {A: x}}\n  - {id: b, env: *env}\n  - {<<: *a, id: c}\n'
refuses('a cycle, and names it', doc => doc.addDependency('c', 'a'), CHAIN, /cycle: c → a → b → c\./)
refuses('a dependency on itself', doc => doc.addDependency('a', 'a'), CHAIN, /cycle: a → a\./)
refuses('a cycle through implied dependencies', doc => doc.addDependency('b', 'a'), 'order: sequential\ntasks: [{id: a}, {id: b}]', /b → a → b/)
refuses('a dependency that exists', doc => doc.addDependency('a', 'b'), CHAIN, /already depends/)
refuses('an id that is taken', doc => doc.renameTask('a', 'b'), CHAIN, /already exists/)
refuses('an invalid id', doc => doc.addTask({ id: 'a/b' }), CHAIN, /not a valid task id/)
refuses('an unknown task', doc => doc.deleteTask('z'), CHAIN, /does not exist/)
refuses('an ambiguous id', doc => doc.deleteTask('a'), `${CHAIN}  - id: a\n`, /Several tasks/)
refuses('a change that an alias would repeat', doc => doc.setField('a', ['env', 'A'], 'y'), SHARED, /anchor/)
refuses('a change inside an alias', doc => doc.setField('b', ['env', 'A'], 'y'), SHARED, /anchor/)
refuses('to remove a merged key', doc => doc.removeField('c', ['env']), SHARED, /merge key/)
refuses('to delete an anchor that is in use', doc => doc.deleteTask('a'), SHARED, /anchor/)
refuses('a layout in which a comment would become part of a script', doc => doc.setField('a', ['run'], 'a\nb\n'), 'tasks:\n- id: a\n  run: x\n      # deep\n', /layout/)
refuses('a second task next to a top-level run', addC, 'run: one\n', /top-level "run"/)
refuses('an edit of invalid YAML', addC, 'name: x\ntasks: [\n', /YAML error on line/)
refuses('an edit of a duplicate key', addC, 'name: x\nname: y\n', /line 2.*appears twice/)
refuses('an edit of a list', addC, '- a\n', /must be a mapping/)
refuses('a huge file', addC, `#${'x'.repeat(500_000)}`, /only be edited as text/)
refuses('aliases that expand without bound', addC,
  `a0: &a0 x\n${[...Array(30).keys()].map(at => `a${at + 1}: &a${at + 1} [*a${at}, *a${at}]\n`).join('')}`, /too large/)
refuses('a whole batch if one step fails', doc => doc.batch(() => { doc.deleteTask('a'); doc.deleteTask('a') }), CHAIN, /does not exist/)

test('typing and operations share one history', () => {
  const doc = open(CHAIN)
  const texts = [doc.text()]
  for (const step of [() => doc.type('# one\n'), () => doc.renameTask('a', 'z'), () => doc.deleteTask('c'), () => doc.type('# two\n')]) {
    step()
    texts.push(doc.text())
  }
  for (const text of texts.slice(0, -1).reverse()) {
    doc.undo()
    assert.equal(doc.text(), text)
  }
  for (const text of texts.slice(1)) {
    doc.redo()
    assert.equal(doc.text(), text)
  }
})

test('the model keeps the last readable tasks during a syntax error', () => {
  const doc = open(CHAIN)
  const seen = []
  doc.subscribe(({ error, tasks }) => seen.push([!!error, tasks.map(task => `${task.id}:${task.line}`).join()]))
  doc.announce()
  for (const text of ['  - {id: d', '}\n']) {
    doc.type(text)
    doc.announce()
  }
  assert.deepEqual(seen, [[false, 'a:2,b:3,c:4'], [true, 'a:2,b:3,c:4'], [false, 'a:2,b:3,c:4,d:5']])
})

test('a field is found under another spelling, or else its parent', () => {
  const doc = open('name: x\nsteps:\n  - id: a\n    retries:\n      limit: 1\n')
  const lines = [['a', ['retry', 'limit']], ['a', ['retry', 'delay']], ['a', ['env']], [null, ['name']], [null, ['env']]]
  assert.deepEqual(lines.map(([id, path]) => doc.lineOf(id, path)), [5, 4, 3, 1, null])
})

edits('swaps list items with their comments and quotes', doc => doc.swapItems('a', ['artifacts'], 0), `
  tasks:
    - id: a
      run: one
      artifacts:
<       # The report.
<       - 'a.csv'  # large
        - 1.0
>       # The report.
>       - 'a.csv'  # large
        - c.csv
`)

edits('swaps the items of a list on one line', doc => doc.swapItems('a', ['command'], 1), `
  tasks:
<   - {id: a, command: [echo, "x y", 007]}  # stays
>   - {id: a, command: [echo, 007, "x y"]}  # stays
`)

edits('swaps the items of a flow list on several lines', doc => doc.swapItems(null, ['schedule'], 0), `
  schedule: [
<   '0 1 * * *',  # night
<   '0 9 * * *'  # morning
>   '0 9 * * *',  # morning
>   '0 1 * * *'  # night
  ]
  run: one
`)

edits('swaps mappings of several lines', doc => doc.swapItems('a', ['switch'], 0), `
  tasks:
    - id: a
      switch:
<       - when: |
<           params.x
<         then: b
        - {when: params.y, then: c}
>       - when: |
>           params.x
>         then: b
        - else: d
`)

refuses('to swap the last item with the next', doc => doc.swapItems('a', ['command'], 1),
  'tasks: [{id: a, command: [x, y]}]', /no items 2 and 3/)

refuses('to swap the items of a shared list', doc => doc.swapItems('b', ['command'], 0),
  'tasks: [{id: a, command: &both [x, y]}, {id: b, command: *both}]', /anchor/)
