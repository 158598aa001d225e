// @ts-check
// Draws the tasks and dependencies as SVG. Elements are kept between updates, so that they keep
// the focus and move smoothly to their new places.
import { t } from '../language.mjs'
import { svg } from './dom.js'
import { TASK_HEIGHT, curve, layOut } from './layout.js'
import { describe } from './palette.js'
import { Viewport } from './viewport.js'

/** @typedef {import('./layout.js').Point} Point */
/** @typedef {{ from: string, to: string, via: string }} Edge */
/** @typedef {{ task?: string, edge?: Edge }} Place A task, a dependency or the background. */

/** Larger workflows are edited as text only. */
export const TASKS_MAX = 2_000
export const EDGES_MAX = 5_000
const LABEL_CHARS_MAX = 28
const TOP = -TASK_HEIGHT / 2

/** @param {Edge} edge */
const keyOf = ({ from, to }) => JSON.stringify([from, to])

/** @param {string} text */
function shorten(text) {
  const chars = [...text]
  return chars.length > LABEL_CHARS_MAX ? `${chars.slice(0, LABEL_CHARS_MAX - 1).join('')}…` : text
}

/** The second line of a task. @param {any} task */
function caption({ kind, data }) {
  const notes = [data.for_each !== undefined && t('for each'), data.when !== undefined && t('conditional'), data.disabled === true && t('disabled')]
  return shorten([typeof data.name === 'string' ? data.name : describe(kind).label, ...notes].filter(Boolean).join(' · '))
}

/** A delete button for pointers. The keyboard has the Delete key and the form. @param {string} label @param {Point} at */
const remover = (label, { x, y }) => svg('g', { class: 'remove', transform: `translate(${x} ${y})` },
  svg('title', {}, label), svg('circle', { class: 'reach', r: 12 }), svg('circle', { r: 8 }), svg('path', { d: 'M-3-3l6 6m0-6l-6 6' }))

/** @param {string} name */
const arrowhead = name => svg('marker', { id: `canvas-${name}`, viewBox: '0 0 9 8', refX: 8, refY: 4, markerWidth: 9, markerHeight: 8, markerUnits: 'userSpaceOnUse', orient: 'auto' },
  svg('path', { d: 'M0 0l9 4-9 4z' }))

export class Graph {
  /** @type {Map<string, { element: SVGGElement, box: import('./layout.js').Box, drawn: string }>} */
  #nodes = new Map()
  /** @type {Map<string, { element: SVGGElement, edge: Edge }>} */
  #edges = new Map()
  /** The input of the last layout. Most keystrokes do not change it. */
  #shape = ''
  #ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement('canvas').getContext('2d'))
  /** Task ids from top to bottom, then from left to right. @type {string[]} */
  order = []
  tasks = svg('g')
  edges = svg('g', { 'aria-hidden': 'true' })
  /** The dependency that is being drawn. */
  draft = svg('path', { class: 'draft' })

  constructor() {
    const scene = svg('g', { class: 'scene' }, this.edges, this.tasks, this.draft)
    this.frame = svg('svg', { role: 'application', 'aria-label': t('Task graph'), 'aria-describedby': 'canvas-keys', tabindex: -1 },
      svg('defs', {}, ...['arrow', 'arrow-active', 'arrow-refused'].map(arrowhead)), scene)
    this.view = new Viewport(this.frame, scene)
  }

  /** Returns whether tasks or dependencies have changed. @param {any[]} tasks Tasks with distinct ids. @param {Edge[]} edges */
  draw(tasks, edges) {
    const indexes = new Map(tasks.map(({ id }, index) => [id, index]))
    const shown = edges.filter(({ from, to }) => from !== to && indexes.has(from) && indexes.has(to))
    const distinct = [...new Map(shown.map(edge => [keyOf(edge), edge])).values()]
    const widths = this.#measure(tasks)
    const shape = JSON.stringify([[...indexes.keys()], widths, distinct])
    const hasChanged = shape !== this.#shape
    if (hasChanged) {
      const layout = layOut(widths, distinct.map(({ from, to }) => /** @type {[number, number]} */ ([indexes.get(from), indexes.get(to)])))
      this.#shape = shape
      this.#placeTasks(indexes, layout.boxes)
      this.#drawEdges(distinct, layout.routes)
      this.view.setContent(layout.width, layout.height, this.#nodes.get(this.order[0])?.box ?? { x: 0, y: 0 })
    }
    const upstream = new Map(tasks.map(({ id }) => [id, /** @type {string[]} */ ([])]))
    for (const { from, to } of distinct) upstream.get(to)?.push(from)
    for (const task of tasks) this.#drawTask(task, upstream.get(task.id) ?? [])
    return hasChanged
  }

  /** @param {any[]} tasks */
  #measure(tasks) {
    const family = getComputedStyle(this.frame).fontFamily
    const measure = (/** @type {string} */ font, /** @type {(task: any) => string} */ text) => {
      this.#ruler.font = `${font} ${family}`
      return tasks.map(task => this.#ruler.measureText(text(task)).width)
    }
    const captions = measure('11px', caption)
    return measure('600 13px', task => shorten(task.id)).map((label, index) => Math.max(104, Math.ceil((Math.max(label, captions[index]) + 52) / 8) * 8))
  }

  /** @param {Map<string, number>} indexes @param {import('./layout.js').Box[]} boxes */
  #placeTasks(indexes, boxes) {
    for (const [id, { element }] of this.#nodes) {
      if (indexes.has(id)) continue
      if (element === document.activeElement) this.frame.focus({ preventScroll: true })
      element.remove()
      this.#nodes.delete(id)
    }
    for (const [id, index] of indexes) {
      const element = this.#nodes.get(id)?.element ?? this.tasks.appendChild(svg('g', { class: 'task', role: 'button', tabindex: -1, 'data-task': id }))
      element.style.transform = `translate(${boxes[index].x}px, ${boxes[index].y}px)`
      this.#nodes.set(id, { element, box: boxes[index], drawn: this.#nodes.get(id)?.drawn ?? '' })
    }
    this.order = [...this.#nodes].sort(([, one], [, other]) => one.box.y - other.box.y || one.box.x - other.box.x).map(([id]) => id)
  }

  /** @param {any} task @param {string[]} upstream */
  #drawTask(task, upstream) {
    const node = this.#nodes.get(task.id)
    if (!node) return
    const { element, box: { width } } = node
    const { label, path } = describe(task.kind)
    element.setAttribute('aria-label', `${task.id}, ${caption(task)}${upstream.length ? t(', depends on {tasks}', upstream.join(', ')) : ''}`)
    const drawn = JSON.stringify([width, label, caption(task)])
    if (drawn === node.drawn) return
    node.drawn = drawn
    element.dataset.kind = task.kind ?? ''
    const left = -width / 2
    element.replaceChildren(
      svg('title', {}, task.id),
      svg('rect', { x: left, y: TOP, width, height: TASK_HEIGHT, rx: 9 }),
      svg('rect', { class: 'tile', x: left + 7, y: -13, width: 26, height: 26, rx: 6 }),
      svg('path', { class: 'symbol', d: path, transform: `translate(${left + 12} -8)` }),
      svg('text', { x: left + 40, y: -2 }, shorten(task.id)), ' ',
      svg('text', { class: 'caption', x: left + 40, y: 12 }, caption(task)),
      svg('g', { class: 'problem', transform: `translate(${left + 2} ${TOP + 2})` }, svg('circle', { r: 8 }), svg('path', { d: 'M0-4v4.5m0 3v.5' })),
      svg('g', { class: 'port', transform: `translate(0 ${-TOP})` },
        svg('title', {}, t('Drag to a task that runs after this one')), svg('circle', { class: 'reach', r: 11 }), svg('circle', { r: 4 })),
      remover(t('Delete task'), { x: -left - 2, y: TOP + 2 }))
  }

  /** @param {Edge[]} edges @param {Point[][]} routes */
  #drawEdges(edges, routes) {
    const before = this.#edges
    this.#edges = new Map(edges.map((edge, index) => {
      const [points, d] = [routes[index], curve(routes[index])]
      const kept = before.get(keyOf(edge))
      if (kept?.edge.via === edge.via && kept.element.querySelector('.line')?.getAttribute('d') === d) return [keyOf(edge), kept]
      const [one, other] = points.slice(points.length / 2 - 1)
      const element = svg('g', { class: 'edge', 'data-from': edge.from, 'data-to': edge.to, 'data-via': edge.via },
        svg('title', {}, t('{to} depends on {from}', edge.to, edge.from)), svg('path', { class: 'reach', d }), svg('path', { class: 'line', d }),
        remover(t('Delete dependency'), { x: (one.x + other.x) / 2, y: (one.y + other.y) / 2 - 4 }))
      return [keyOf(edge), { element: this.edges.appendChild(element), edge }]
    }))
    for (const [key, { element }] of before) if (this.#edges.get(key)?.element !== element) element.remove()
  }

  /** @param {Place} place */
  has({ task, edge }) {
    return edge ? this.#edges.has(keyOf(edge)) : task === undefined || this.#nodes.has(task)
  }

  /** @param {Element} target @returns {Place} */
  placeOf(target) {
    const { task, from = '', to = '' } = /** @type {SVGElement | null} */ (target.closest('.task, .edge'))?.dataset ?? {}
    return task === undefined ? { edge: this.#edges.get(keyOf({ from, to, via: '' }))?.edge } : { task }
  }

  /** The place at a point in the window, or `null` outside the graph. @param {Point} point */
  at({ x, y }) {
    const target = document.elementFromPoint(x, y)
    return target && this.frame.contains(target) ? this.placeOf(target) : null
  }

  /** Gives a class to one place only. @param {string} name @param {Place | null} place */
  mark(name, place) {
    const marked = place?.edge ? this.#edges.get(keyOf(place.edge)) : place?.task === undefined ? undefined : this.#nodes.get(place.task)
    for (const element of this.frame.querySelectorAll(`.${name}`)) if (element !== marked?.element) element.classList.remove(name)
    marked?.element.classList.add(name)
  }

  /** @param {string[]} cycle Task ids, each upstream of the next. */
  markCycle(cycle) {
    for (const element of this.edges.querySelectorAll('.in-cycle')) element.classList.remove('in-cycle')
    cycle.forEach((from, index) => this.#edges.get(keyOf({ from, to: cycle[index + 1], via: '' }))?.element.classList.add('in-cycle'))
  }

  /** Marks the selection and its dependencies. One task is the graph's Tab stop. @param {Place} place */
  select(place) {
    this.mark('selected', place)
    for (const [id, { element }] of this.#nodes) {
      element.setAttribute('tabindex', id === (place.task ?? this.order[0]) ? '0' : '-1')
      element.setAttribute('aria-pressed', String(id === place.task))
    }
    for (const { element, edge } of this.#edges.values()) element.classList.toggle('related', edge.from === place.task || edge.to === place.task)
  }

  /** @param {{ task: string | null, severity: string, message: string }[]} problems */
  showProblems(problems) {
    for (const [id, { element }] of this.#nodes) {
      const own = problems.filter(({ task }) => task === id)
      element.dataset.problem = own.some(({ severity }) => severity === 'error') ? 'error' : own.length ? 'warning' : ''
      element.setAttribute('aria-description', own.map(({ severity, message }) => `${severity}: ${message}`).join('. '))
    }
  }

  /** Draws a dependency to a task or, without one, to a point in the window. @param {string} from @param {string | undefined} to @param {Point} [point] */
  drawDraft(from, to, point) {
    const [start, end] = [this.#nodes.get(from)?.box, to === undefined ? undefined : this.#nodes.get(to)?.box]
    const tip = start && end ? { x: end.x, y: end.y + (end.y > start.y ? TOP : -TOP) } : point && this.view.toGraph(point)
    if (!start || !tip) return this.draft.removeAttribute('d')
    const [x, y] = [start.x, start.y + (tip.y < start.y + TOP ? TOP : -TOP)]
    // Between tasks of one layer, the line dips below both.
    const isLevel = end?.y === start.y
    this.draft.setAttribute('d', isLevel ? `M${x} ${y}C${x} ${y + 36} ${tip.x} ${y + 36} ${tip.x} ${tip.y}` : curve([{ x, y }, tip]))
  }

  /** @param {string | undefined} task */
  focus(task) {
    if (task !== undefined) this.#nodes.get(task)?.element.focus({ preventScroll: true })
  }

  /** @param {string} task */
  show(task) {
    const node = this.#nodes.get(task)
    if (node) this.view.show(node.box)
  }

  /**
   * Left and right follow the reading order, so they reach every task. Up and down go to the
   * nearest task in the next layer.
   * @param {string | undefined} task @param {Point} direction
   */
  neighbour(task, direction) {
    const from = task === undefined ? undefined : this.#nodes.get(task)?.box
    if (task === undefined || !from) return this.order[0]
    if (direction.x) return this.order[this.order.indexOf(task) + direction.x]
    const ahead = [...this.#nodes].map(([id, { box }]) => ({ id, along: (box.y - from.y) * direction.y, across: Math.abs(box.x - from.x) }))
    return ahead.filter(({ along }) => along > 0).sort((one, other) => one.along - other.along || one.across - other.across)[0]?.id
  }
}
