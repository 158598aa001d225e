// @ts-check
// Selects dates and cells of the grid for a repair. Without scripts, the repair page takes a range.
import { t } from './language.mjs'

/** Each entry is `DATE` or `DATE/TASK`. @type {Set<string>} */
const selected = new Set()
let isSelecting = false
/** The start of a range that Shift extends. */
let anchor = ''

const CELL = '.grid th[data-date], .grid td'

const cells = () => /** @type {HTMLTableCellElement[]} */ ([...document.querySelectorAll(CELL)])

/** @param {HTMLTableCellElement} cell */
function keyOf(cell) {
  const date = cell.closest('table')?.rows[0]?.cells[cell.cellIndex]?.dataset.date
  return [date, cell.parentElement?.dataset.task].filter(Boolean).join('/')
}

function update() {
  const [toggle, status] = [document.getElementById('select-cells'), document.getElementById('selected-cells')]
  if (!toggle || !status) return
  toggle.hidden = cells().length === 0
  toggle.textContent = isSelecting ? t('Clear selection') : t('Select cells')
  const hint = isSelecting ? t('Click dates or cells. Shift selects a range.') : ''
  status.textContent = selected.size ? t('{count} selected', selected.size) : hint
  for (const cell of cells()) cell.classList.toggle('selected', isSelecting && selected.has(keyOf(cell)))
}

/**
 * @param {HTMLTableCellElement} cell
 * @param {boolean} isRange
 */
function pick(cell, isRange) {
  const row = cells().filter(other => other.parentElement === cell.parentElement).map(keyOf)
  const [from, to] = [row.indexOf(anchor), row.indexOf(keyOf(cell))]
  anchor = keyOf(cell)
  if (isRange && from >= 0) for (const key of row.slice(Math.min(from, to), Math.max(from, to) + 1)) selected.add(key)
  else if (!selected.delete(anchor)) selected.add(anchor)
}

document.addEventListener('click', event => {
  const target = /** @type {Element} */ (event.target)
  const cell = /** @type {HTMLTableCellElement | null} */ (target.closest(CELL))
  if (target.id === 'select-cells') {
    isSelecting = !isSelecting
    selected.clear()
    anchor = ''
  } else if (cell && isSelecting) {
    event.preventDefault()
    pick(cell, event.shiftKey)
  }
  update()
})
document.addEventListener('formdata', event => {
  const { target, formData } = /** @type {FormDataEvent} */ (event)
  if (target === document.getElementById('repair')) for (const key of selected) formData.append('cell', key)
})
// A live update replaces the marks.
document.addEventListener('drawn', update)
update()
