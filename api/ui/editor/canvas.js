// @ts-check
// The visual side of the editor: a palette, a graph and a form. It holds no copy of the workflow.
// Each action is an operation on the document, and the graph is redrawn from the resulting text.
import { t } from '../language.mjs'
import { EditError } from './document.js'
import { html, iconButton } from './dom.js'
import { Form } from './form.js'
import { ZOOM_STEP, listenToKeys, listenToPointers } from './gestures.js'
import { EDGES_MAX, Graph, TASKS_MAX } from './graph.js'
import { describe, palette } from './palette.js'

/** @typedef {import('./graph.js').Place} Place */

const KEYS = t('Arrow keys move between tasks. Enter edits a task, C connects it to another, and Delete removes it.')
const HINT = t('Drag from one task to another to add a dependency.')
/** The most tasks that a message lists for a cycle. */
const CYCLE_SHOWN_MAX = 12

/** @param {number} number @param {string} one @param {string} many */
const count = (number, one, many) => t(number === 1 ? one : many, number)

/** @param {HTMLElement} element @param {any} doc @param {any} schema */
export function mountCanvas(element, doc, schema) {
  const canvas = new Canvas(element, doc, schema)
  canvas.update()
  canvas.say(HINT)
}

export class Canvas {
  /** @type {Place} */
  selection = {}
  /** The upstream task of the dependency that is being drawn. @type {string | undefined} */
  source
  /** The task that this dependency points to. @type {string | undefined} */
  #target
  /** The latest validation results. @type {any[]} */
  problems = []
  graph = new Graph()
  #status = html('p', { id: 'canvas-status', role: 'status' })
  #notice = html('p', { class: 'notice', role: 'status' })

  /** @param {HTMLElement} element @param {any} doc @param {any} schema */
  constructor(element, doc, schema) {
    this.element = element
    this.doc = doc
    this.form = new Form(this, schema)
    const { view, frame } = this.graph
    const toggle = (/** @type {any} */ { currentTarget }) => currentTarget.setAttribute('aria-pressed', currentTarget.getAttribute('aria-pressed') !== 'true')
    const zoom = html('div', { class: 'zoom' },
      iconButton(t('Zoom out'), 'M3.5 8h9', { click: () => view.zoom(1 / ZOOM_STEP) }),
      iconButton(t('Zoom in'), 'M3.5 8h9M8 3.5v9', { click: () => view.zoom(ZOOM_STEP) }),
      iconButton(t('Fit the graph'), 'M2.5 6V2.5H6m4 0h3.5V6m0 4v3.5H10m-4 0H2.5V10', { click: () => view.fit() }),
      iconButton(t('Use the full page width'), 'M2 8h12M4.5 5.5L2 8l2.5 2.5m7-5L14 8l-2.5 2.5', { id: 'canvas-widen', 'aria-pressed': 'false', click: toggle }))
    const stage = html('div', { class: 'stage' }, frame, this.#notice, zoom, html('p', { id: 'canvas-keys', hidden: true }, KEYS))
    element.replaceChildren(html('div', { class: 'workbench' }, palette(schema, this), stage, this.#status, this.form.element))
    listenToPointers(this)
    listenToKeys(this)
    doc.subscribe(() => this.update())
    doc.onCursor((/** @type {string | null} */ task) => {
      if (task === null || element.contains(document.activeElement) || !this.graph.has({ task })) return
      this.#setSelection({ task })
      this.graph.show(task)
    })
    doc.onProblems((/** @type {any[]} */ problems) => {
      this.problems = problems
      this.graph.showProblems(problems)
      this.form.showProblems()
    })
  }

  /** Redraws everything from the document. */
  update() {
    const { error, tasks, edges } = this.doc.model()
    const isTooLarge = tasks.length > TASKS_MAX || edges.length > EDGES_MAX
    // Validation reports a repeated id. The graph shows its first task.
    const seen = new Set()
    const distinct = tasks.filter((/** @type {any} */ { id }) => !seen.has(id) && seen.add(id))
    this.finishConnection(undefined)
    const hasChanged = this.graph.draw(isTooLarge ? [] : distinct, edges)
    this.element.toggleAttribute('data-stale', !!error)
    const notice = error ? t('The graph is out of date. {error}', error)
      : isTooLarge ? t('The graph shows at most {tasks_max} tasks and {edges_max} dependencies. Edit this workflow as YAML.', TASKS_MAX, EDGES_MAX)
      : tasks.length ? '' : t('No tasks yet. Click a task kind above, or drag it here.')
    if (this.#notice.textContent !== notice) this.#notice.textContent = notice
    // An action in the canvas replaces this summary. It remains after typing, undo and redo.
    this.say(hasChanged ? t('{tasks}, {dependencies}.', count(tasks.length, '1 task', '{count} tasks'), count(edges.length, '1 dependency', '{count} dependencies')) : HINT)
    this.#setSelection(this.graph.has(this.selection) ? this.selection : {})
    if (hasChanged && this.selection.task !== undefined) this.graph.show(this.selection.task)
  }

  /** Shows a message, which screen readers also announce. @param {string} message */
  say(message, isRefusal = false) {
    if (this.#status.textContent !== message) this.#status.textContent = message
    this.#status.classList.toggle('fault', isRefusal)
  }

  /** Runs operations as one undo step. Returns the reason if the document refuses them. @param {() => void} operations */
  edit(operations) {
    try {
      this.doc.batch(operations)
      return ''
    } catch (error) {
      if (!(error instanceof EditError)) throw error
      this.say(error.message, true)
      return error.message
    }
  }

  /** Selects a place and shows it in the YAML. @param {Place} place */
  select(place) {
    this.#setSelection(place)
    if (place.task === undefined) return
    this.graph.show(place.task)
    this.doc.reveal(place.task)
  }

  /** @param {Place} place */
  #setSelection(place) {
    this.selection = place
    this.graph.select(place)
    this.form.update()
  }

  /** Adds a task after a task, inside a dependency, or on its own. @param {string} kind @param {Place} place */
  add(kind, { task, edge }) {
    const { doc } = this
    const id = doc.freeId(describe(kind).id)
    const after = task ?? edge?.from
    const refusal = this.edit(() => {
      doc.addTask({ id, ...after === undefined ? {} : { needs: after }, [kind]: describe(kind).value }, { after })
      if (edge?.via !== 'needs') return
      doc.addDependency(id, edge.to)
      doc.removeDependency(edge.from, edge.to)
    })
    if (refusal) return
    this.select({ task: id })
    this.say(after === undefined ? t('Added {id}.', id) : t('Added {id} after {after}.', id, after))
  }

  /** Shows where a task from the palette would go. @param {Place | null} place */
  previewDrop(place) {
    const { task, edge } = place ?? {}
    const after = task ?? edge?.from
    this.graph.mark('target', place)
    if (!place) this.say(HINT)
    else if (edge?.via === 'needs') this.say(t('Drop to add the task between {from} and {to}.', edge.from, edge.to))
    else this.say(after === undefined ? t('Drop here, on a task or on a dependency.') : t('Drop to add the task after {after}.', after))
  }

  /** @param {Place} place */
  remove({ task, edge }) {
    if (edge) {
      if (!this.edit(() => this.doc.removeDependency(edge.from, edge.to))) this.say(t('Deleted the dependency of {to} on {from}.', edge.to, edge.from))
    } else if (task !== undefined && !this.edit(() => this.doc.deleteTask(task))) this.say(t('Deleted {task}.', task))
  }

  /** Returns the reason if the id is refused. @param {string} task @param {string} id */
  rename(task, id) {
    const refusal = this.edit(() => this.doc.renameTask(task, id))
    if (refusal) return refusal
    this.select({ task: id })
    this.say(t('Renamed {task} to {id}.', task, id))
    return ''
  }

  /** @param {string} task */
  startConnection(task) {
    this.finishConnection(undefined)
    this.source = task
    this.graph.frame.classList.add('connecting')
    this.graph.mark('source', { task })
    this.#promptForTarget()
  }

  #promptForTarget() {
    this.say(t('Choose the task that runs after {source}. Escape cancels.', this.source))
  }

  /** Points the new dependency at a task or a point. @param {string | undefined} task @param {import('./layout.js').Point} [point] */
  aim(task, point) {
    if (this.source === undefined) return
    const target = task === this.source ? undefined : task
    this.graph.drawDraft(this.source, target, point)
    if (target === this.#target) return
    this.#target = target
    const refusal = target === undefined ? '' : this.#refusal(this.source, target)
    this.graph.mark('target', { task: target })
    this.graph.markCycle(refusal && this.doc.cycle(this.source, target) || [])
    this.graph.frame.classList.toggle('refused', !!refusal)
    if (target === undefined) this.#promptForTarget()
    else this.say(refusal || t('{target} will depend on {source}.', target, this.source) + (point ? '' : t(' Press Enter to confirm.')), !!refusal)
  }

  /** Ends the new dependency at a task, or cancels it. @param {string | undefined} task */
  finishConnection(task) {
    const { source, graph } = this
    if (source === undefined) return
    this.source = this.#target = undefined
    graph.frame.classList.remove('connecting', 'refused')
    graph.draft.removeAttribute('d')
    for (const name of ['source', 'target']) graph.mark(name, null)
    this.say(HINT)
    // The focus may have moved, and Delete must act on the task that has it.
    const focused = graph.placeOf(/** @type {Element} */ (document.activeElement))
    if (focused.task !== undefined) this.#setSelection(focused)
    this.connect(source, task)
  }

  /** Adds a dependency. Returns the reason if it is refused. @param {string} from @param {string | undefined} to */
  connect(from, to) {
    if (to === undefined || to === from) return ''
    const refusal = this.#refusal(from, to) || this.edit(() => this.doc.addDependency(from, to))
    if (!refusal) this.select({ task: to })
    this.say(refusal || t('{to} now depends on {from}.', to, from), !!refusal)
    return refusal
  }

  /** @param {string} from @param {string} to */
  #refusal(from, to) {
    if (this.graph.has({ edge: { from, to, via: '' } })) return t('{to} already depends on {from}.', to, from)
    const cycle = this.doc.cycle(from, to)
    if (!cycle) return ''
    const shown = cycle.length > CYCLE_SHOWN_MAX ? [...cycle.slice(0, CYCLE_SHOWN_MAX - 2), '…', ...cycle.slice(-2)] : cycle
    return t('{to} cannot depend on {from}. That would create the cycle {cycle}.', to, from, shown.join(' → '))
  }
}
