// @ts-check
// Adds "select all" and a count to the checkboxes of the run list.
import { t } from './language.mjs'

const boxes = () => /** @type {HTMLInputElement[]} */ ([...document.querySelectorAll('.pick input[name=run]')])

function update() {
  const label = document.getElementById('pick-all')
  const [all, text] = [label?.querySelector('input'), label?.querySelector('span')]
  if (!label || !all || !text) return
  const count = boxes().filter(box => box.checked).length
  label.hidden = false
  all.checked = count > 0 && count === boxes().length
  all.indeterminate = count > 0 && !all.checked
  text.textContent = count ? t('{count} selected', count) : t('Select all')
}

document.addEventListener('change', event => {
  const target = /** @type {HTMLInputElement} */ (event.target)
  if (target.closest('#pick-all')) for (const box of boxes()) box.checked = target.checked
  else if (!target.closest('.pick')) return
  // A user who selects runs no longer means the whole filter.
  const of = /** @type {HTMLSelectElement} */ (document.querySelector('#bulk select'))
  of.value = 'selected'
  update()
})
// Live updates add and remove rows, and the Back button restores checkboxes.
document.addEventListener('drawn', update)
addEventListener('pageshow', update)
update()
