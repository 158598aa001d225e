// @ts-check
// Pan and zoom. The view fits the graph automatically until the user moves it.

/** @typedef {import('./layout.js').Point} Point */

const SCALE_MIN = 0.02
const SCALE_MAX = 2
/** The automatic fit stops at this scale, where labels are still readable. */
const SCALE_READABLE = 0.6
const MARGIN = 24
/** Room for the zoom buttons below the graph. */
const MARGIN_BOTTOM = 56

export class Viewport {
  x = 0
  y = 0
  scale = 1
  /** The smallest scale of the automatic fit, or 0 after the user has moved the view. */
  #fitsDownTo = SCALE_READABLE
  /** The size of the graph, and the point to show if the graph does not fit. */
  #content = { width: 0, height: 0, start: { x: 0, y: 0 } }

  /** @param {SVGSVGElement} frame @param {SVGGElement} scene */
  constructor(frame, scene) {
    this.frame = frame
    this.scene = scene
    new ResizeObserver(() => this.#follow()).observe(frame)
  }

  /** @param {number} width @param {number} height @param {Point} start */
  setContent(width, height, start) {
    this.#content = { width, height, start }
    this.#follow()
  }

  /** Shows the whole graph, however small it becomes. */
  fit() {
    this.#fitsDownTo = SCALE_MIN
    this.#follow()
  }

  #follow() {
    if (!this.#fitsDownTo) return
    const frame = this.frame.getBoundingClientRect()
    const { width, height, start } = this.#content
    const [roomX, roomY] = [frame.width - 2 * MARGIN, frame.height - MARGIN - MARGIN_BOTTOM]
    if (roomX <= 0 || roomY <= 0) return
    const scale = Math.max(this.#fitsDownTo, Math.min(1, roomX / width, roomY / height))
    const centre = width * scale > roomX + 1 ? start.x : width / 2
    this.#set(frame.width / 2 - centre * scale, MARGIN + Math.max(0, (roomY - height * scale) / 3), scale)
  }

  /** @param {number} x @param {number} y */
  pan(x, y) {
    this.#fitsDownTo = 0
    this.#set(this.x + x, this.y + y, this.scale)
  }

  /** @param {number} factor @param {Point} [around] A point in the window that stays in place. */
  zoom(factor, around) {
    const frame = this.frame.getBoundingClientRect()
    const [x, y] = around ? [around.x - frame.left, around.y - frame.top] : [frame.width / 2, frame.height / 2]
    const scale = Math.max(SCALE_MIN, Math.min(this.scale * factor, SCALE_MAX))
    this.#fitsDownTo = 0
    this.#set(x - (x - this.x) * scale / this.scale, y - (y - this.y) * scale / this.scale, scale)
  }

  /** Pans as little as possible to show a task. @param {import('./layout.js').Box} box */
  show(box) {
    const frame = this.frame.getBoundingClientRect()
    const [x, y] = [this.x + box.x * this.scale, this.y + box.y * this.scale]
    const [padX, padY] = [box.width / 2 * this.scale + MARGIN / 2, MARGIN * this.scale + MARGIN / 2]
    const right = Math.max(padX, Math.min(x, frame.width - padX)) - x
    const down = Math.max(padY, Math.min(y, frame.height - padY)) - y
    if (frame.width && (right || down)) this.#set(this.x + right, this.y + down, this.scale)
  }

  /** Converts a point in the window to graph coordinates. @param {Point} point */
  toGraph({ x, y }) {
    const frame = this.frame.getBoundingClientRect()
    return { x: (x - frame.left - this.x) / this.scale, y: (y - frame.top - this.y) / this.scale }
  }

  /** @param {number} x @param {number} y @param {number} scale */
  #set(x, y, scale) {
    Object.assign(this, { x, y, scale })
    this.scene.style.transform = `translate(${x}px, ${y}px) scale(${scale})`
  }
}
