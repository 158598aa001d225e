// The workflow that is being edited. The text is the only state: the model is derived from it, and
// every operation becomes a change of the text, in the same undo history as typing.
import { t } from '../language.mjs'
import { format } from './format.js'
import { findCycle, modelOf, rangeOf } from './model.js'
import * as operations from './operations.js'
import { draft, patch } from './patch.js'
import { EditError, fromJson, isEqual, parse, toJson } from './source.js'
import { isolateHistory, redo, redoDepth, undo, undoDepth } from './vendor.js'

export { EditError }

/** A list of callbacks. `add` returns a function that removes the callback again. */
class Listeners extends Set {
  add(listener) {
    super.add(listener)
    return () => this.delete(listener)
  }

  call(value) { for (const listener of [...this]) listener(value) }
}

export class WorkflowDocument {
  #pane
  #listeners = { model: new Listeners(), cursor: new Listeners(), problems: new Listeners() }
  /** The last parsed text, with either `source` or `error`. */
  #parsed = {}
  #model = { error: null, sequential: false, data: {}, tasks: [], edges: [] }
  #modelText = null
  #announced = null
  #cursorTask = null
  #problems = []
  /** The changes of the open batch, and the source after them. */
  #batch = null

  /** `pane` has CodeMirror's `state` and `dispatch`, and `reveal(range, focus)`. */
  constructor(pane) { this.#pane = pane }

  text() { return this.#batch?.source.text ?? this.#pane.state.doc.toString() }

  #source() {
    if (this.#batch) return this.#batch.source
    const text = this.text()
    if (this.#parsed.text !== text) {
      try {
        this.#parsed = { text, source: parse(text) }
      } catch (error) {
        if (!(error instanceof EditError)) throw error
        this.#parsed = { text, error }
      }
    }
    if (this.#parsed.error) throw this.#parsed.error
    return this.#parsed.source
  }

  /** While the YAML has a syntax error, the model has `error` and the last readable tasks. */
  model() {
    if (this.#modelText === this.#pane.state.doc && !this.#batch) return this.#model
    try {
      if (this.#batch) return modelOf(this.#source())
      this.#model = modelOf(this.#source())
    } catch (error) {
      if (!(error instanceof EditError)) throw error
      this.#model = { ...this.#model, error: error.message }
    }
    this.#modelText = this.#pane.state.doc
    return this.#model
  }

  subscribe(listener) { return this.#listeners.model.add(listener) }
  onCursor(listener) { return this.#listeners.cursor.add(listener) }

  onProblems(listener) {
    // The first validation may finish before the canvas is mounted.
    queueMicrotask(() => listener(this.#problems))
    return this.#listeners.problems.add(listener)
  }

  /** Notifies the subscribers if the text has changed. The page calls this when typing pauses. */
  announce() {
    if (this.model() === this.#announced) return
    this.#announced = this.model()
    this.#listeners.model.call(this.#announced)
  }

  #taskAt(from, to) {
    const { error, tasks } = this.model()
    return error ? null : tasks.findLast(({ range }) => range[0] <= to && from <= range[1])?.id ?? null
  }

  /** Notifies the subscribers if the cursor is now in another task. */
  announceCursor() {
    const { doc, selection: { main: { head } } } = this.#pane.state
    const id = this.#taskAt(head, head) ?? this.#taskAt(head, doc.lineAt(head).to)
    if (id !== this.#cursorTask) this.#listeners.cursor.call(this.#cursorTask = id)
  }

  /** Passes on validation results, each with the task at its position `from`. */
  announceProblems(problems) {
    this.#problems = problems.map(({ severity, message, line, from }) => ({ task: line ? this.#taskAt(from, from) : null, severity, message, line }))
    this.#listeners.problems.call(this.#problems)
  }

  #rangeOf(id, path) {
    const { error, tasks } = this.model()
    return error ? null : rangeOf(this.#source(), id, path) ?? tasks.find(task => task.id === id)?.range ?? null
  }

  /** The line of a field, or of its nearest parent in the text. `null` if there is none. */
  lineOf(id, path = []) {
    const range = this.#rangeOf(id, path)
    return range && this.#pane.state.doc.lineAt(range[0]).number
  }

  /** Shows a task, or one of its fields, in the YAML pane. */
  reveal(id, { focus = false, path = [] } = {}) {
    this.#cursorTask = id
    this.#pane.reveal(this.#rangeOf(id, path), focus)
  }

  /** Runs several operations as one undo step. If one of them throws, none takes effect. */
  batch(work) {
    if (this.#batch) return work()
    const batch = this.#batch = { source: this.#source(), steps: [] }
    let result
    try {
      result = work()
    } finally {
      this.#batch = null
    }
    if (!batch.steps.length) return result
    this.#parsed = { text: batch.source.text, source: batch.source }
    const steps = batch.steps.map(changes => ({ changes, sequential: true }))
    this.#pane.dispatch(this.#pane.state.update(...steps, { annotations: isolateHistory.of('full') }))
    this.announce()
    return result
  }

  #edit(operation, ...values) {
    this.batch(() => {
      const { source } = this.#batch
      const wanted = draft(source.data ?? new Map())
      if (!(wanted instanceof Map)) throw new EditError(t('A workflow must be a mapping with keys such as "name" and "tasks". Fix the YAML first.'))
      operation(wanted, ...values)
      if (isEqual(source.data, wanted)) return
      if (!wanted.size) throw new EditError(t('This would leave the workflow empty.'))
      const { changes, result } = patch(source, wanted)
      this.#batch.steps.push(changes)
      this.#batch.source = result
    })
  }

  addTask(fields, { after } = {}) {
    this.#edit(operations.addTask, fields, after ?? undefined)
    return fields.id
  }

  deleteTask(id) { this.#edit(operations.deleteTask, id) }
  renameTask(id, newId) { this.#edit(operations.renameTask, id, newId) }
  /** `from` is the upstream task. */
  addDependency(from, to) { this.#edit(operations.addDependency, from, to) }
  removeDependency(from, to) { this.#edit(operations.removeDependency, from, to) }
  /** `path` holds keys and list indexes, starting at the task, or at the top for the id `null`. */
  setField(id, path, value) { this.#edit(operations.setField, id, path, value) }
  removeField(id, path) { this.#edit(operations.removeField, id, path) }
  /** Swaps item `at` of the list at `path` with the next item. */
  swapItems(id, path, at) { this.#edit(operations.swapItems, id, path, at) }

  cycle(from, to) { return findCycle(this.model().tasks, from, to) }

  freeId(base) {
    const taken = new Set(this.model().tasks.map(task => task.id))
    let id = base
    for (let number = 2; taken.has(id); number++) id = `${base}_${number}`
    return id
  }

  canUndo() { return undoDepth(this.#pane.state) > 0 }
  canRedo() { return redoDepth(this.#pane.state) > 0 }
  undo() { if (undo(this.#pane)) this.announce() }
  redo() { if (redo(this.#pane)) this.announce() }

  toYaml(value) { return format(fromJson(value)) }
  fromYaml(text) { return toJson(parse(text).data) }
}
