// @ts-check
// Opens and folds task groups in place. The choice is in the URL, which live updates fetch.

/** @param {MouseEvent | KeyboardEvent} event */
function toggle(event) {
  const link = /** @type {Element} */ (event.target).closest?.('[data-fold]')
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  history.replaceState(null, '', link.getAttribute('href'))
  // The new layout may move the group out of the frame.
  document.addEventListener('drawn', () => link.scrollIntoView({ block: 'nearest', inline: 'nearest' }), { once: true })
  document.dispatchEvent(new Event('stale'))
}

document.addEventListener('click', toggle)
document.addEventListener('keydown', event => event.key === ' ' && toggle(event))
