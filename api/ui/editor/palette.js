// @ts-check
// The palette of task kinds.
import { t } from '../language.mjs'
import { button, html, icon } from './dom.js'
import { drag } from './gestures.js'
import { explain, kindsOf, resolve } from './schema.js'
import { KINDS } from './tables.js'

/** Describes a kind, including one that the editor does not know. @param {string | null} kind @returns {typeof KINDS[string]} */
export function describe(kind) {
  const known = KINDS[kind ?? '']
  return known ? { ...known, label: t(known.label) } : { label: kind ?? t('No kind'), id: kind ?? '', value: '', path: 'M3 3h10v10H3z' }
}

/** @param {any} schema @param {import('./canvas.js').Canvas} canvas */
export function palette(schema, canvas) {
  const buttons = kindsOf(schema).map((kind, index) => {
    const { label, path } = describe(kind)
    const title = explain(resolve(schema, schema.$defs.task.properties[kind]).description)?.replaceAll('`', '')
    const item = button({ 'data-kind': kind, 'aria-label': t('Add {label} task', label), title, tabindex: index ? -1 : 0 }, icon(path), label)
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
  return html('div', { class: 'palette', role: 'toolbar', 'aria-label': t('Add a task'), keydown, focusin }, ...buttons)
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
