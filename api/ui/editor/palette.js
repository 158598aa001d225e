// @ts-check
// The palette of task kinds. The schema lists the kinds, and this file adds a label, an icon and
// a valid first value for each.
import { button, html, icon } from './dom.js'
import { drag } from './gestures.js'
import { kindsOf, resolve } from './schema.js'

/** @type {Record<string, { label: string, id?: string, value: any, path: string }>} */
const KINDS = {
  run: { label: 'Script', id: 'script', value: 'echo hello', path: 'M2.5 4l4 4-4 4M8.5 12.5h5' },
  http: { label: 'HTTP', id: 'request', value: 'https://example.com', path: 'M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM2 8h12M8 2c-3.2 3.2-3.2 8.8 0 12 3.2-3.2 3.2-8.8 0-12' },
  sql: { label: 'SQL', id: 'query', value: { connection: 'WAREHOUSE', query: 'select 1' }, path: 'M3 4c0-2.6 10-2.6 10 0S3 6.6 3 4v8c0 2.6 10 2.6 10 0V4M3 8c0 2.6 10 2.6 10 0' },
  docker: { label: 'Docker', id: 'container', value: { image: 'alpine:3', run: 'echo hello' }, path: 'M8 1.8l5.5 3v6.4L8 14.2l-5.5-3V4.8zM2.5 4.8L8 8l5.5-3.2M8 8v6' },
  kubernetes: { label: 'Kubernetes', id: 'job', value: { image: 'alpine:3', command: ['echo', 'hello'] }, path: 'M8 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM8 1.5v13M2.4 4.7l11.2 6.6m0-6.6L2.4 11.3' },
  spark: { label: 'Spark', value: { application: 'job.py', master: 'local[*]' }, path: 'M9 1.8L3.5 9H8l-1 5.2L12.5 7H8z' },
  ssh: { label: 'SSH', value: { host: 'host.example.com', run: 'echo hello' }, path: 'M2 3h12v8H2zM5.5 14h5M8 11v3M5 5.5L6.5 7 5 8.5' },
  uses: { label: 'Template', id: 'template', value: 'dbt', path: 'M2.5 2.5h11v11h-11zM2.5 6h11M6.5 6v7.5' },
  noop: { label: 'No-op', value: true, path: 'M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3z' },
  switch: { label: 'Switch', value: [{ when: 'true', then: [] }, { else: [] }], path: 'M8 2v5l-4.5 3v4M8 7l4.5 3v4' },
  approval: { label: 'Approval', value: 'Continue?', path: 'M2.2 3h11.6v7.8H8.2L5 13.4v-2.6H2.2zM6 7l1.4 1.4L10 5.6' },
  workflow: { label: 'Sub-workflow', value: 'other-workflow', path: 'M5.5 2h5v3.5h-5zM1.5 10.5h5V14h-5zM9.5 10.5h5V14h-5zM8 5.5V8M4 10.5V8h8v2.5' },
  wait: { label: 'Wait', value: '10s', path: 'M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM8 4.6V8l2.5 1.6' },
}

/** Describes a kind, including one that this file does not know. @param {string | null} kind */
export const describe = kind => KINDS[kind ?? ''] ?? { label: kind ?? 'No kind', value: '', path: 'M3 3h10v10H3z' }

/** @param {any} schema @param {import('./canvas.js').Canvas} canvas */
export function palette(schema, canvas) {
  const buttons = kindsOf(schema).map((kind, index) => {
    const { label, path } = describe(kind)
    const title = resolve(schema, schema.$defs.task.properties[kind]).description?.replaceAll('`', '')
    const item = button({ 'data-kind': kind, 'aria-label': `Add ${label} task`, title, tabindex: index ? -1 : 0 }, icon(path), label)
    makeDraggable(item, kind, canvas)
    return item
  })
  const keydown = (/** @type {KeyboardEvent} */ event) => {
    const at = buttons.indexOf(event.target)
    const next = { ArrowRight: at + 1, ArrowDown: at + 1, ArrowLeft: at - 1, ArrowUp: at - 1, Home: 0, End: -1 }[event.key]
    if (next === undefined) return
    event.preventDefault()
    buttons.at(next % buttons.length).focus()
  }
  const focusin = (/** @type {FocusEvent} */ event) => buttons.forEach(item => { item.tabIndex = item === event.target ? 0 : -1 })
  return html('div', { class: 'palette', role: 'toolbar', 'aria-label': 'Add a task', keydown, focusin }, ...buttons)
}

/** @param {HTMLElement} item @param {string} kind @param {import('./canvas.js').Canvas} canvas */
function makeDraggable(item, kind, canvas) {
  const { label, path } = describe(kind)
  const ghost = html('div', { class: 'palette-ghost', 'data-kind': kind, 'aria-hidden': 'true' }, icon(path), label)
  let wasDragged = false
  // The browser also sends a click at the end of a drag. A click by keyboard has no `detail`.
  item.addEventListener('click', event => { if (!wasDragged || !event.detail) canvas.add(kind, {}) })
  item.addEventListener('pointerdown', event => {
    wasDragged = false
    if (event.button) return
    // A touch does not move the focus, which commits the field that the user was editing.
    item.focus({ preventScroll: true })
    drag(item, event, {
      move(point) {
        if (!wasDragged) canvas.element.append(ghost)
        wasDragged = true
        ghost.style.translate = `${point.x + 10}px ${point.y + 10}px`
        canvas.previewDrop(canvas.graph.at(point))
      },
      drop(point) {
        const place = canvas.graph.at(point)
        if (place) canvas.add(kind, place)
      },
      end() {
        ghost.remove()
        canvas.previewDrop(null)
      },
    })
  })
}
