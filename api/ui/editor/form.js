// @ts-check
// The panel beside the graph. It edits the selected task, the selected dependency, or the workflow.
import { t } from '../language.mjs'
import { CROSS, button, html, icon, iconButton, prose } from './dom.js'
import { PLAIN_TEXT, faultLine, objectFields, showFault } from './fields.js'
import { describe } from './palette.js'
import { taskSchema } from './schema.js'

/** @typedef {import('./fields.js').Path} Path */

const COMMON_TASK_KEYS = ['name', 'retry', 'timeout', 'env']
const COMMON_WORKFLOW_KEYS = ['name', 'description', 'schedule', 'params']
const SHORTCUTS = [
  [t('Arrows'), t('Move between tasks')], ['Enter', t('Edit the task')], ['C', t('Connect the task to another')], ['Delete', t('Delete the selection')],
  ['Escape', t('Cancel, or return to the graph')], [t('Shift + arrows'), t('Pan')], ['+ − 0', t('Zoom in, zoom out, fit')],
]
/** @type {Record<string, string>} */
const ORIGINS = { needs: t('It is listed in `needs`.'), switch: t('It is a branch of the `switch`.'), order: t('It follows from `order: sequential`.') }

export class Form {
  /** The names of the open sections, and of lists, items and mappings that have no value yet. @type {Set<string>} */
  opened = new Set()
  /** The id of the task that is shown, or `null` for the workflow. @type {string | null} */
  #task = null
  #subject = ''
  /** The data that the controls show. They are rebuilt only if it changes. */
  #shown = ''
  /** Set during an edit that the controls already show. */
  #isOwnEdit = false
  /** Set while controls are replaced. Removing a control can fire its `blur` and `change`. */
  #isBuilding = false
  /** @type {(() => void)[]} */
  #watchers = []
  #problems = html('ul', { class: 'problems', 'aria-label': t('Problems in this task'), tabindex: 0 })

  /** @param {import('./canvas.js').Canvas} canvas @param {any} schema */
  constructor(canvas, schema) {
    this.canvas = canvas
    this.doc = canvas.doc
    this.schema = schema
    const keydown = (/** @type {KeyboardEvent} */ event) => { if (event.key === 'Escape') this.#leave() }
    this.element = html('div', { id: 'canvas-form', role: 'group', 'aria-labelledby': 'canvas-form-title', keydown })
  }

  /** Moves the focus to the first control. */
  focus() {
    this.element.querySelector('.fields :is(input, button)')?.focus()
  }

  #leave() {
    const { graph } = this.canvas
    graph.frame.focus()
    graph.focus(this.canvas.selection.task)
  }

  /** Whether a control still belongs to the task that is shown. @param {Element} control */
  owns(control) {
    return control.isConnected && !this.#isBuilding
  }

  #scroller() {
    return this.element.querySelector('.fields')
  }

  #current() {
    return this.doc.model().tasks.find((/** @type {any} */ { id }) => id === this.#task)
  }

  /** @param {Path} path */
  read(path) {
    const data = this.#task === null ? this.doc.model().data : this.#current()?.data
    return path.reduce((value, key) => value && typeof value === 'object' && Object.hasOwn(value, key) ? value[key] : undefined, data)
  }

  /** Sets a value, and creates the lists and mappings above it. @param {Path} path @param {any} value */
  set(path, value) {
    const [parent, key] = [path.slice(0, -1), path[path.length - 1]]
    if (parent.length && (this.read(parent) ?? undefined) === undefined) this.set(parent, typeof key === 'number' ? [value] : { [key]: value })
    else this.doc.setField(this.#task, path, value)
  }

  /** @param {Path} path */
  unset(path) {
    if (this.read(path) === undefined) return
    // Empty parents are removed too, but the key that gives a task its kind must stay, and so
    // must a list item, because other controls refer to the later items by index.
    let depth = path.length - 1
    const isOnlyChild = () => Object.keys(this.read(path.slice(0, depth))).length === 1
    const mustStay = () => typeof path[depth - 1] === 'number' || depth === 1 && path[0] === this.#current()?.kind
    while (depth > 0 && isOnlyChild() && !mustStay()) depth--
    if (depth > 0 && isOnlyChild()) this.set(path.slice(0, depth), typeof path[depth] === 'number' ? [] : {})
    else this.doc.removeField(this.#task, path)
  }

  /** Swaps a list item with the next one. @param {Path} path The list. @param {number} at */
  swap(path, at) {
    this.doc.swapItems(this.#task, path, at)
  }

  /** Stores the value of a control, or removes it if `undefined`. Returns the reason for a refusal. @param {Path} path @param {any} value */
  store(path, value) {
    return this.#withoutRebuild(() => this.canvas.edit(() => value === undefined ? this.unset(path) : this.set(path, value)))
  }

  /** A rebuild would move the caret, or swallow the click that ended the edit. @param {() => string} edit */
  #withoutRebuild(edit) {
    this.#isOwnEdit = true
    try {
      return edit()
    } finally {
      this.#isOwnEdit = false
      this.update(true)
      if (this.#task !== null) this.doc.reveal(this.#task)
    }
  }

  /** Makes an edit that adds or removes controls, then focuses the named one. @param {string} name @param {() => void} operations */
  restructure(name, operations) {
    const refusal = this.#withoutRebuild(() => this.canvas.edit(operations))
    if (!refusal) this.#build(name)
    return refusal
  }

  /** Runs a function now, and after each change that does not rebuild the form. @param {() => void} refresh */
  watch(refresh) {
    this.#watchers.push(refresh)
    refresh()
  }

  /** Follows the document and the selection. */
  update(isShownAlready = false) {
    if (this.#isOwnEdit) return
    const { task = null, edge } = this.canvas.selection
    const model = this.doc.model()
    const subject = JSON.stringify([task, edge])
    const isNew = subject !== this.#subject && !isShownAlready
    this.#subject = subject
    this.#task = task
    this.element.inert = !!model.error
    const shown = JSON.stringify(task === null ? { ...model.data, tasks: null } : [this.read([]), this.#upstream()])
    if (isNew) {
      this.opened.clear()
      this.#scroller()?.scrollTo(0, 0)
    }
    if (isNew || shown !== this.#shown && !isShownAlready) this.#build()
    else for (const refresh of this.#watchers) refresh()
    this.#shown = shown
  }

  /** @param {string} [name] The control to focus. Defaults to the one that has the focus. */
  #build(name) {
    const focused = /** @type {HTMLElement} */ (document.activeElement)
    const hasFocus = name !== undefined || this.element.contains(focused)
    const scrollTop = this.#scroller()?.scrollTop ?? 0
    const { edge } = this.canvas.selection
    this.#watchers = []
    const panel = edge ? this.#edgePanel(edge) : this.#task === null ? this.#workflowPanel() : this.#taskPanel()
    this.#isBuilding = true
    this.element.replaceChildren(...panel, this.#problems)
    this.#isBuilding = false
    this.showProblems()
    this.#scroller().scrollTo(0, scrollTop)
    if (!hasFocus) return
    const found = this.element.querySelector(`[data-field="${CSS.escape(name ?? focused.dataset.field ?? '')}"]`)
    const control = found?.matches('fieldset') ? found.querySelector('input, select, textarea, .link, summary') : found
    if (control) control.focus()
    else this.#leave()
  }

  showProblems() {
    const own = this.canvas.problems.filter(({ task }) => task !== null && task === this.#task)
    this.#problems.replaceChildren(...own.map(({ severity, message }) => html('li', { 'data-state': severity === 'error' ? 'failed' : 'asking' }, ...prose(message))))
  }

  /** A button that moves the cursor to a key in the YAML. @param {Path} path @param {(line: number) => string} text */
  lineLink(path, text) {
    const link = button({ class: 'link', click: () => this.doc.reveal(this.#task, { focus: true, path }) })
    this.watch(() => { link.textContent = text(this.doc.lineOf(this.#task, path)) })
    return link
  }

  /** @param {any[]} title @param {any[]} actions */
  #header(title, ...actions) {
    return html('header', {}, html('h2', { id: 'canvas-form-title' }, ...title), ...actions)
  }

  /** @param {string} label */
  #deleteButton(label) {
    return button({ class: 'grave', 'aria-label': label, 'data-field': ':delete', click: () => this.canvas.remove(this.canvas.selection) }, t('Delete'))
  }

  #workflowPanel() {
    const keys = html('dl', {}, ...SHORTCUTS.flatMap(([key, action]) => [html('dt', {}, html('kbd', {}, key)), html('dd', {}, action)]))
    // These keys describe the only task of a workflow that has no `tasks`.
    const taskKeys = Object.keys(this.schema.properties).filter(key => this.schema.properties[key].$ref?.startsWith('#/$defs/task/'))
    const hidden = ['tasks', ...this.read(['run']) === undefined ? taskKeys : []]
    const fields = objectFields(this, [], { properties: this.schema.properties }, { first: COMMON_WORKFLOW_KEYS, hidden })
    return [this.#header([t('Workflow')]), html('div', { class: 'fields' }, ...fields, html('details', {}, html('summary', {}, t('Graph shortcuts')), keys))]
  }

  /** @param {import('./graph.js').Edge} edge */
  #edgePanel({ from, to, via }) {
    const text = html('p', {}, html('b', {}, to), t(' runs after '), html('b', {}, from), t('.'), ' ', ...prose(ORIGINS[via]))
    return [this.#header([t('Dependency')]), html('div', { class: 'fields' }, text, this.#deleteButton(t('Delete dependency')))]
  }

  #taskPanel() {
    const { kind } = this.#current()
    const { label, path } = describe(kind)
    const title = [html('span', { 'data-kind': kind ?? '' }, icon(path)), label]
    const main = kind === 'uses' ? ['uses', 'with'] : kind === 'noop' && this.read([kind]) === true ? [] : [kind ?? 'run']
    const hidden = ['id', 'needs', ...main.length ? [] : ['noop']]
    const fields = objectFields(this, [], taskSchema(this.schema, kind), { first: [...main, ...COMMON_TASK_KEYS], hidden })
    fields.splice(main.length, 0, this.#dependencies())
    return [
      this.#header(title, this.lineLink([], line => t('Line {line}', line)), this.#deleteButton(t('Delete task'))),
      html('div', { class: 'fields' }, this.#idField(), ...fields),
    ]
  }

  #idField() {
    const fault = faultLine()
    const change = () => {
      const [task, id] = [this.#task ?? '', input.value.trim()]
      if (this.owns(input)) showFault(input, fault, id === task ? '' : this.#withoutRebuild(() => this.canvas.rename(task, id)))
    }
    const input = html('input', { id: 'canvas-task-id', value: this.#task, 'data-field': 'id', 'aria-describedby': 'canvas-task-id-help', change, ...PLAIN_TEXT })
    return html('div', { class: 'entry' }, html('label', { for: input.id }, 'ID'), input, fault,
      html('small', { id: 'canvas-task-id-help' }, t('Renaming also updates the references to this task.')))
  }

  /** @returns {import('./graph.js').Edge[]} */
  #upstream() {
    return this.doc.model().edges.filter((/** @type {any} */ { to }) => to === this.#task)
  }

  #dependencies() {
    const [list, fault] = [html('ul', { class: 'chips' }), faultLine()]
    const select = html('select', { 'aria-label': t('New upstream task'), 'data-field': 'needs' })
    const ids = html('datalist', { id: 'canvas-task-ids' })
    const chip = (/** @type {import('./graph.js').Edge} */ edge) => html('li', {}, html('span', {}, edge.from),
      iconButton(t('Remove the dependency on {from}', edge.from), CROSS, { click: () => { select.focus(); this.canvas.remove({ edge }) } }))
    let listed = ''
    this.watch(() => {
      const upstream = this.#upstream()
      const others = this.doc.model().tasks.map((/** @type {any} */ { id }) => id).filter((/** @type {string} */ id) => id !== this.#task)
      if (listed === JSON.stringify([upstream, others])) return
      listed = JSON.stringify([upstream, others])
      const option = (/** @type {string} */ id) => html('option', { value: id }, id)
      list.replaceChildren(...upstream.map(chip))
      ids.replaceChildren(...others.map(option))
      select.replaceChildren(html('option', { value: '' }, t('Choose a task')), ...others.filter((/** @type {string} */ id) => upstream.every(({ from }) => from !== id)).map(option))
    })
    const click = () => showFault(select, fault, select.value ? this.canvas.connect(select.value, this.#task ?? undefined) : t('Choose a task first.'))
    const add = button({ 'aria-label': t('Add dependency'), 'data-field': 'needs:add', click }, t('Add'))
    return html('fieldset', { class: 'flat' }, html('legend', {}, t('Depends on')), list, html('div', { class: 'adder' }, select, add), fault, ids)
  }
}
