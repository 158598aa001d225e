// @ts-check
// Places tasks in layers from top to bottom, and routes the dependencies between them.
import { dagre } from './vendor.js'

/** @typedef {{ x: number, y: number }} Point */
/** @typedef {Point & { width: number }} Box `x` and `y` are the centre. */
/** @typedef {{ boxes: Box[], routes: Point[][], width: number, height: number }} Layout */

export const TASK_HEIGHT = 44
const COLUMN_GAP = 20
const LAYER_GAP = 48

/**
 * Dagre adds a hidden node for each layer that an edge crosses, and blocks the page while it
 * orders them. A graph with more tasks and crossed layers than this gets the simple layout.
 */
const DAGRE_SIZE_MAX = 900

/**
 * @param {number[]} widths The width of each task.
 * @param {[number, number][]} edges Pairs of task indexes. They may form cycles.
 * @returns {Layout}
 */
export function layOut(widths, edges) {
  const connected = [...new Set(edges.flat())].sort((one, other) => one - other)
  const indexes = new Map(connected.map((task, index) => [task, index]))
  const graph = layered(connected.map(task => widths[task]), edges.map(edge => /** @type {[number, number]} */ (edge.map(task => indexes.get(task)))))
  // Tasks without dependencies form a grid below, where a new task does not move the others.
  const loose = widths.filter((_, task) => !indexes.has(task))
  const cell = Math.max(0, ...loose) + COLUMN_GAP
  const columns = Math.min(loose.length, Math.max(3, Math.floor(graph.width / cell), Math.round(Math.sqrt(loose.length / 2))))
  const width = Math.max(graph.width, columns * cell - COLUMN_GAP)
  const shift = (/** @type {any} */ point) => ({ ...point, x: point.x + (width - graph.width) / 2 })
  const top = graph.height && graph.height + LAYER_GAP
  let placed = 0
  const boxes = widths.map((own, task) => {
    const index = indexes.get(task)
    if (index !== undefined) return shift(graph.boxes[index])
    const [row, column] = [Math.floor(placed / columns), placed++ % columns]
    return { width: own, x: width / 2 + (column - (columns - 1) / 2) * cell, y: top + row * (TASK_HEIGHT + 2 * COLUMN_GAP) + TASK_HEIGHT / 2 }
  })
  const height = boxes.reduce((lowest, { y }) => Math.max(lowest, y + TASK_HEIGHT / 2), 0)
  return { boxes, routes: graph.routes.map(points => points.map(shift)), width, height }
}

/** @param {number[]} widths @param {[number, number][]} edges @returns {Layout} */
function layered(widths, edges) {
  if (!widths.length) return { boxes: [], routes: [], width: 0, height: 0 }
  const layers = layersOf(widths.length, edges)
  const size = edges.reduce((sum, [from, to]) => sum + Math.abs(layers[to] - layers[from]), widths.length)
  return size > DAGRE_SIZE_MAX ? simple(widths, edges, layers) : withDagre(widths, edges)
}

/** The length of the longest path to each task. @param {number} count @param {[number, number][]} edges */
function layersOf(count, edges) {
  const [layers, pending] = [Array(count).fill(0), Array(count).fill(0)]
  const downstream = layers.map(() => /** @type {number[]} */ ([]))
  for (const [from, to] of edges) { downstream[from].push(to); pending[to]++ }
  const ready = [...layers.keys()].filter(task => !pending[task])
  for (let next = 0, first = 0; next < count; next++) {
    // Only cycles remain, so enter one at its first task.
    if (next === ready.length) {
      while (pending[first] <= 0) first++
      pending[first] = 0
      ready.push(first)
    }
    for (const task of downstream[ready[next]].filter(task => pending[task] > 0)) {
      layers[task] = Math.max(layers[task], layers[ready[next]] + 1)
      if (!--pending[task]) ready.push(task)
    }
  }
  return layers
}

/** @param {number[]} widths @param {[number, number][]} edges @returns {Layout} */
function withDagre(widths, edges) {
  const graph = new dagre.graphlib.Graph()
  graph.setGraph({ nodesep: COLUMN_GAP, ranksep: LAYER_GAP, edgesep: 14 })
  widths.forEach((width, task) => graph.setNode(`t${task}`, { width, height: TASK_HEIGHT }))
  for (const [from, to] of edges) graph.setEdge(`t${from}`, `t${to}`, {})
  dagre.layout(graph)
  const boxes = widths.map((width, task) => {
    const { x, y } = graph.node(`t${task}`)
    return { x, y, width }
  })
  const routes = edges.map(([from, to]) => {
    // Dagre's points alternate between gaps and layers. Pass straight through each layer.
    const crossed = graph.edge(`t${from}`, `t${to}`).points.slice(1, -1).filter((/** @type {Point} */ _, /** @type {number} */ index) => index % 2)
    return route(boxes[from], boxes[to], crossed)
  })
  const { width, height } = graph.graph()
  return { boxes, routes, width, height }
}

/**
 * Sorts each layer by the mean position of its upstream tasks. Edges may pass behind tasks.
 * @param {number[]} widths @param {[number, number][]} edges @param {number[]} layers @returns {Layout}
 */
function simple(widths, edges, layers) {
  const boxes = widths.map((width, task) => ({ width, x: 0, y: layers[task] * (TASK_HEIGHT + LAYER_GAP) + TASK_HEIGHT / 2 }))
  const upstream = widths.map(() => /** @type {Box[]} */ ([]))
  for (const [from, to] of edges) upstream[to].push(boxes[from])
  /** @type {number[][]} */
  const rows = []
  layers.forEach((layer, task) => (rows[layer] ??= []).push(task))
  const rowWidth = (/** @type {number[]} */ row) => row.reduce((sum, task) => sum + widths[task] + COLUMN_GAP, -COLUMN_GAP)
  const width = rows.reduce((widest, row) => Math.max(widest, rowWidth(row)), 0)
  rows.forEach(row => {
    const means = row.map(task => ({ task, mean: upstream[task].reduce((sum, box) => sum + box.x, 0) / (upstream[task].length || 1) }))
    let left = (width - rowWidth(row)) / 2
    for (const { task } of means.sort((one, other) => one.mean - other.mean)) {
      boxes[task].x = left + widths[task] / 2
      left += widths[task] + COLUMN_GAP
    }
  })
  const routes = edges.map(([from, to]) => route(boxes[from], boxes[to], []))
  return { boxes, routes, width, height: rows.length * (TASK_HEIGHT + LAYER_GAP) - LAYER_GAP }
}

/** @param {Box} from @param {Box} to @param {Point[]} crossed The centre of each layer in between. */
function route(from, to, crossed) {
  const half = TASK_HEIGHT / 2 * (to.y < from.y ? -1 : 1)
  const through = crossed.flatMap(({ x, y }) => [{ x, y: y - half }, { x, y: y + half }])
  // Spread the arrowheads over the side of the task, so that each can be seen and selected.
  const offset = ((through.at(-1) ?? from).x - to.x) / 5
  const x = to.x + Math.max(-to.width / 3, Math.min(offset, to.width / 3))
  return [{ x: from.x, y: from.y + half }, ...through, { x, y: to.y - half }]
}

/** An SVG path that is vertical at each point. @param {Point[]} points */
export function curve(points) {
  const last = points[points.length - 1]
  // End with a straight part under the arrowhead.
  const bends = [...points.slice(0, -1), { x: last.x, y: last.y - Math.sign(last.y - points[0].y) * 8 }]
  const parts = bends.slice(1).map(({ x, y }, index) => {
    const middle = (bends[index].y + y) / 2
    return `C${bends[index].x} ${middle} ${x} ${middle} ${x} ${y}`
  })
  return `M${bends[0].x} ${bends[0].y}${parts.join('')}V${last.y}`
}
