// Completion, diffs and merges.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { diffRows, merge } from '../../../api/ui/editor/compare.js'
import { complete } from '../../../api/ui/editor/complete.js'

const schema = JSON.parse(readFileSync(new URL('../../../api/spec/src/workflow.schema.json', import.meta.url)))
const TASKS = ['a', 'b', 'c'].map(id => ({ id }))

/** The options at the `^` in `text`. */
const options = text => complete(schema, TASKS, text.replace('^', ''), text.indexOf('^'), text.indexOf('^'))
const labels = text => options(text).map(option => option.label)

test('completes the keys that are allowed at the cursor and still missing', () => {
  for (const [text, offered, withheld] of [
    ['name: x\n^\n', ['tasks', 'schedule'], ['name', 'needs']],
    ['tasks:\n  - ^\n', ['id', 'run', 'http'], ['tasks']],
    ['tasks:\n  - id: a\n    ^\n    command: x\n', ['needs', 'retry'], ['id', 'run', 'http', 'outputs']],
    ['tasks:\n  - id: a\n    retry:\n      ^\n', ['limit', 'backoff'], ['needs']],
    ['tasks:\n  - {id: a, http: {url: x, ^}}\n', ['method'], ['url']],
    ['jobs:\n  a:\n    ^\n', ['needs'], []],
  ]) {
    assert.deepEqual([...offered, ...withheld].filter(key => labels(text).includes(key)), offered, text)
  }
  const order = text => options(text).find(option => option.label === 'order')
  assert.deepEqual([order('^').apply, order('^: dag').apply], ['order: ', 'order'])
  assert.match(order('^').info, /dependency/)
})

test('completes values and the ids of other tasks', () => {
  for (const [text, expected] of [
    ['order: ^\n', ['dag', 'sequential']],
    ['tasks:\n  - id: a\n    disabled: ^\n', ['true', 'false']],
    ['tasks:\n  - id: a\n    needs: ^\n', ['b', 'c']],
    ['tasks:\n  - id: a\n    depends_on: [b, ^]\n', ['c']],
    ['tasks:\n  - id: a\n    needs: [b, ^\n', ['c']],
    ['tasks:\n  - id: b\n    needs:\n      - ^\n', ['a', 'c']],
    ['tasks:\n  - {id: a, switch: [{when: x, then: ^}]}\n', ['b', 'c']],
    ['tasks:\n  - id: ^\n', []],
    ['tasks:\n  - id: a\n    run: |\n      ^\n', []],
    ['tasks:\n  - id: a\n    env:\n      ^\n', []],
    ['# ^\n', []],
  ]) assert.deepEqual(labels(text), expected, text)
})

const lines = text => [...text].map(line => `${line}\n`).join('')

test('a diff shows changes with their context and new line numbers', () => {
  const rows = diffRows(lines('abcdefghijklmnopq'), lines('aBcdefghijklmXnopq')).map(({ kind, number, text }) => `${kind} ${number} ${text}`)
  assert.deepEqual(rows, [
    'same 1 a', 'removed null b', 'added 2 B', 'same 3 c', 'same 4 d', 'same 5 e', 'gap null 5 unchanged lines',
    'same 11 k', 'same 12 l', 'same 13 m', 'added 14 X', 'same 15 n', 'same 16 o', 'same 17 p',
  ])
  assert.deepEqual(diffRows('a\n', 'a\n'), [])
})

test('a merge keeps both changes, or fails', () => {
  const merged = (mine, theirs) => merge(lines('abcde'), lines(mine), lines(theirs))
  assert.equal(merged('Abcde', 'abcdeF'), lines('AbcdeF'))
  assert.equal(merged('aBcd', 'aBcde'), lines('aBcd'))
  assert.equal(merged('abcde', 'x'), lines('x'))
  for (const theirs of ['aXcde', 'abCde', 'ae', 'aYbcde']) assert.equal(merged('aBcde', theirs), null, theirs)
  assert.equal(merged('abcdeX', 'abcdeY'), null)
})
