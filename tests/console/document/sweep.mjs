// Applies every operation to the workflow files named in the arguments. Prints one JSON line per
// result, so that `document.rs` can compare the editor's graph with that of the real parser.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { diffRows } from '../../../api/ui/editor/compare.js'
import { open } from './open.mjs'

const changed = (before, after, kind) => diffRows(before, after).filter(row => row.kind === kind).map(row => row.text)
const commentLines = text => text.match(/^#.*|^ {2}#.*/gm) ?? []

function sweep(file, text) {
  const doc = open(text)
  const report = step => {
    const graph = Object.fromEntries(doc.model().tasks.map(({ id, needs }) => [id, [...needs].sort()]))
    console.log(JSON.stringify({ step: `${file}: ${step}`, text: doc.text(), graph }))
  }
  const undo = () => {
    assert.deepEqual(commentLines(doc.text()), commentLines(text))
    doc.undo()
    assert.equal(doc.text(), text)
  }
  const { error, tasks, edges, data } = doc.model()
  assert.equal(error, null)
  report('unchanged')
  // The parser's test data has layouts that may be refused, and a top-level `run` has no graph.
  if (!file.startsWith('examples/') || 'run' in data) return
  for (const { id } of tasks) {
    doc.renameTask(id, 'new-id')
    for (const line of changed(text, doc.text(), 'removed')) assert.ok(line.includes(id), line)
    for (const line of changed(text, doc.text(), 'added')) assert.ok(line.includes('new-id'), line)
    report(`rename ${id}`)
    undo()
    doc.deleteTask(id)
    assert.equal(doc.model().tasks.length, tasks.length - 1)
    undo()
    doc.batch(() => {
      doc.setField(id, ['env', 'SWEEP'], 'one\n  two\n')
      doc.removeField(id, ['env', 'SWEEP'])
    })
    assert.equal(doc.text(), text)
  }
  for (const { from, to } of edges) {
    doc.removeDependency(from, to)
    assert.equal(doc.model().edges.length, edges.length - 1)
    assert.ok(changed(text, doc.text(), 'removed').length <= 2)
    undo()
  }
  doc.addTask({ id: 'added', needs: [], run: 'echo one\necho two\n' })
  assert.deepEqual(changed(text, doc.text(), 'removed'), [])
  for (const { id } of tasks) if (!doc.model().sequential) doc.addDependency('added', id)
  report('add a task in front of all others')
}

for (const file of process.argv.slice(2)) {
  try {
    sweep(file, readFileSync(file, 'utf8').replace(/\r\n?/g, '\n'))
  } catch (error) {
    throw new Error(file, { cause: error })
  }
}
