// @ts-check
// Drag to pan a large graph; Ctrl and the wheel zoom it.

for (const frame of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('#graph'))) {
  let moved = 0
  frame.addEventListener('pointerdown', event => { moved = 0; if (event.button === 0) frame.dataset.held = '' })
  addEventListener('pointerup', () => delete frame.dataset.held)
  frame.addEventListener('dragstart', event => event.preventDefault())
  frame.addEventListener('pointermove', event => {
    if (frame.dataset.held === undefined || event.pointerType === 'touch') return
    moved += Math.abs(event.movementX) + Math.abs(event.movementY)
    frame.scrollBy(-event.movementX, -event.movementY)
  })
  // A drag is not a click.
  frame.addEventListener('click', event => { if (moved > 4) event.preventDefault() }, true)
  const graph = frame.querySelector('svg')
  const fit = frame.querySelector('button')
  if (!graph || !fit) continue
  const { width, height } = graph.viewBox.baseVal
  /** @param {number} scale */
  const size = scale => {
    graph.style.width = `${width * scale}px`
    graph.style.height = `${height * scale}px`
  }
  frame.addEventListener('wheel', event => {
    if (!event.ctrlKey) return
    event.preventDefault()
    size(Math.min(3, Math.max(0.1, graph.clientWidth / width * Math.exp(-event.deltaY / 300))))
  }, { passive: false })
  const room = Math.min((frame.clientWidth - 24) / width, (frame.clientHeight - 24) / height)
  // Ignore rounding errors.
  if (room > 0.98) continue
  fit.hidden = false
  fit.addEventListener('click', () => {
    const isWhole = fit.textContent !== 'Fit'
    size(isWhole ? 1 : room)
    fit.textContent = isWhole ? 'Fit' : 'Full size'
  })
  // On a narrow screen, fit the graph if it stays readable.
  if (innerWidth <= 800 && room >= 0.6) fit.click()
  // Scroll to the first task.
  const first = graph.querySelector('a rect')?.getBoundingClientRect()
  if (first) frame.scrollLeft = first.left - frame.getBoundingClientRect().left - frame.clientWidth / 2
}
