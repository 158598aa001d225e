// @ts-check
// Mouse, touch and keyboard input on the graph.

/** @typedef {import('./layout.js').Point} Point */
/** @typedef {import('./canvas.js').Canvas} Canvas */

/** A pointer that moves fewer pixels than this is a click. */
const DRAG_MIN = 5
/** A drag this close to the border pans the graph. */
const BORDER = 20
export const ZOOM_STEP = 1.25

/** @param {MouseEvent} event */
const pointOf = event => ({ x: event.clientX, y: event.clientY })

/**
 * Follows one pointer until it is released, and returns a function that cancels the drag. Escape
 * also cancels it. `end` always runs, and runs before `drop` or `click`.
 * @param {Element} element @param {PointerEvent} start
 * @param {{ move(point: Point, last: Point): void, drop?(point: Point): void, click?(): void, end?(moved: boolean): void }} on
 */
export function drag(element, start, on) {
  const listeners = new AbortController()
  let [last, moved] = [pointOf(start), false]
  const stop = () => {
    if (listeners.signal.aborted) return
    listeners.abort()
    on.end?.(moved)
  }
  const listen = (/** @type {string} */ type, /** @type {(point: Point) => void} */ handle) =>
    addEventListener(type, (/** @type {any} */ event) => event.pointerId === start.pointerId && handle(pointOf(event)), { signal: listeners.signal })
  element.setPointerCapture(start.pointerId)
  listen('pointermove', point => {
    moved ||= Math.hypot(point.x - last.x, point.y - last.y) >= DRAG_MIN
    if (!moved) return
    on.move(point, last)
    last = point
  })
  listen('pointerup', point => {
    stop()
    if (moved) on.drop?.(point)
    else on.click?.()
  })
  listen('pointercancel', stop)
  addEventListener('keydown', event => event.key === 'Escape' && stop(), { signal: listeners.signal })
  return stop
}

/** @param {Canvas} canvas */
export function listenToPointers(canvas) {
  const { frame, view } = canvas.graph
  /** @type {Map<number, Point>} */
  const fingers = new Map()
  let cancel = () => {}
  frame.addEventListener('pointerdown', (/** @type {PointerEvent} */ event) => {
    if (event.button > 1) return
    if (event.isPrimary) fingers.clear()
    fingers.set(event.pointerId, pointOf(event))
    cancel()
    if (fingers.size === 1) cancel = press(canvas, event)
  })
  // `press` moves the focus itself.
  frame.addEventListener('mousedown', (/** @type {Event} */ event) => event.preventDefault())
  frame.addEventListener('pointermove', (/** @type {PointerEvent} */ event) => {
    const [point, last] = [pointOf(event), fingers.get(event.pointerId)]
    if (!last) return canvas.aim(canvas.graph.at(point)?.task, point)
    fingers.set(event.pointerId, point)
    const other = [...fingers.values()].find(finger => finger !== point)
    if (!other) return
    const distance = (/** @type {Point} */ { x, y }) => Math.hypot(x - other.x, y - other.y) || 1
    view.zoom(distance(point) / distance(last), { x: (last.x + other.x) / 2, y: (last.y + other.y) / 2 })
    view.pan((point.x - last.x) / 2, (point.y - last.y) / 2)
  })
  for (const type of ['pointerup', 'pointercancel']) addEventListener(type, (/** @type {any} */ event) => fingers.delete(event.pointerId))
  frame.addEventListener('wheel', (/** @type {WheelEvent} */ event) => {
    const isZoom = event.ctrlKey || event.metaKey
    // The page scrolls as usual until the user works in the graph.
    if (!isZoom && !frame.matches(':focus-within')) return
    event.preventDefault()
    const unit = event.deltaMode ? 16 : 1
    if (isZoom) view.zoom(Math.exp(-Math.max(-25, Math.min(event.deltaY * unit, 25)) / 100), pointOf(event))
    else view.pan(-event.deltaX * unit, -event.deltaY * unit)
  }, { passive: false })
}

/** Starts a click, a pan or a new dependency. @param {Canvas} canvas @param {PointerEvent} event */
function press(canvas, event) {
  const { graph } = canvas
  const target = /** @type {Element} */ (event.target)
  // Moving the focus first commits the field that the user was editing, which may rename a task.
  graph.frame.focus({ preventScroll: true })
  // Browsers would show a focus ring, because the focus may come from a text field.
  graph.frame.classList.add('by-pointer')
  const place = graph.placeOf(target)
  const { task } = place
  const click = () => {
    if (canvas.source !== undefined) return canvas.finishConnection(task)
    canvas.select(place)
    graph.focus(task)
    if (target.closest('.remove')) canvas.remove(place)
    else if (task !== undefined && target.closest('.port')) canvas.startConnection(task)
  }
  if (task === undefined || event.button || canvas.source !== undefined) {
    return drag(graph.frame, event, { click, move: (point, last) => graph.view.pan(point.x - last.x, point.y - last.y) })
  }
  /** @type {Point | undefined} */
  let pointer
  let animation = 0
  const follow = () => {
    if (!pointer) return
    panAtBorder(graph, pointer)
    canvas.aim(graph.at(pointer)?.task, pointer)
    animation = requestAnimationFrame(follow)
  }
  return drag(graph.frame, event, {
    click,
    move(point) {
      const isFirst = !pointer
      pointer = point
      if (isFirst) { canvas.startConnection(task); follow() }
    },
    drop: point => canvas.connect(task, graph.at(point)?.task),
    end(moved) {
      cancelAnimationFrame(animation)
      if (moved) canvas.finishConnection(undefined)
    },
  })
}

/** @param {import('./graph.js').Graph} graph @param {Point} point */
function panAtBorder(graph, { x, y }) {
  const { left, right, top, bottom } = graph.frame.getBoundingClientRect()
  const content = graph.tasks.getBoundingClientRect()
  const pullX = Number(x < left + BORDER && content.left < left + BORDER) - Number(x > right - BORDER && content.right > right - BORDER)
  const pullY = Number(y < top + BORDER && content.top < top + BORDER) - Number(y > bottom - BORDER && content.bottom > bottom - BORDER)
  if (pullX || pullY) graph.view.pan(pullX * 8, pullY * 8)
}

/** @type {Record<string, Point>} */
const DIRECTIONS = { ArrowLeft: { x: -1, y: 0 }, ArrowRight: { x: 1, y: 0 }, ArrowUp: { x: 0, y: -1 }, ArrowDown: { x: 0, y: 1 } }

/** @param {Canvas} canvas */
export function listenToKeys(canvas) {
  const { graph } = canvas
  graph.frame.addEventListener('keydown', (/** @type {KeyboardEvent} */ event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return
    graph.frame.classList.remove('by-pointer')
    const action = actionOf(canvas, event, graph.placeOf(/** @type {Element} */ (event.target)).task)
    if (!action) return
    event.preventDefault()
    // Keep the key from the console's global shortcuts.
    if (event.key !== 'Escape') event.stopPropagation()
    action()
  })
  graph.frame.addEventListener('focusin', (/** @type {any} */ event) => {
    const { task } = graph.placeOf(event.target)
    if (task === undefined) return
    graph.show(task)
    if (canvas.source === undefined) canvas.select({ task })
    else canvas.aim(task)
  })
  graph.frame.addEventListener('focusout', (/** @type {any} */ event) => {
    if (graph.frame.contains(event.relatedTarget)) return
    graph.frame.classList.remove('by-pointer')
    canvas.finishConnection(undefined)
  })
}

/** @param {Canvas} canvas @param {KeyboardEvent} event @param {string | undefined} task The focused task. */
function actionOf(canvas, { key, shiftKey }, task) {
  const { graph } = canvas
  const isConnecting = canvas.source !== undefined
  const direction = DIRECTIONS[key]
  if (direction && shiftKey) return () => graph.view.pan(-direction.x * 60, -direction.y * 60)
  if (direction) return () => graph.focus(graph.neighbour(task, direction))
  switch (key) {
    case 'Home': return () => graph.focus(graph.order[0])
    case 'End': return () => graph.focus(graph.order.at(-1))
    case '+': case '=': return () => graph.view.zoom(ZOOM_STEP)
    case '-': return () => graph.view.zoom(1 / ZOOM_STEP)
    case '0': return () => graph.view.fit()
    case 'Escape': return () => isConnecting ? canvas.finishConnection(undefined) : canvas.select({})
    case 'Delete': case 'Backspace': return () => isConnecting || canvas.remove(canvas.selection)
    case 'c': case 'C': return task === undefined ? undefined : () => canvas.startConnection(task)
    case 'Enter': case ' ': return () => {
      if (isConnecting) return canvas.finishConnection(task)
      if (task !== undefined) canvas.select({ task })
      canvas.form.focus()
    }
  }
}
