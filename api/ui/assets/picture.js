// @ts-check
// Pan and zoom for a graph. Panning is scrolling, so the browser handles one finger and the arrow
// keys. The state is in `style` attributes and the toolbar, which live updates keep.

const [SCALE_MIN, SCALE_MAX, STEP, PADDING] = [0.02, 4, 1.25, 24]
const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id))

/** @param {HTMLElement} view */
function mount(view) {
  const graph = /** @type {SVGSVGElement} */ (view.firstElementChild)
  const [reset, full] = ['zoom-reset', 'full-page'].map(byId)
  const size = () => graph.viewBox.baseVal
  const on = view.addEventListener.bind(view)
  let [scale, moved, spread] = [1, 0, 0]
  /** The scale and the scroll positions before the graph filled the page. */
  let before = [1, 0, 0, 0]

  function resize() {
    const { width, height } = size()
    // The frame keeps its size at every scale.
    view.style.cssText = `contain:size;contain-intrinsic-size:${width}px ${height}px`
    graph.style.cssText = `width:${width * scale}px;height:${height * scale}px`
    reset.textContent = `${Math.round(scale * 100)}%`
  }
  /** Zooms around a point, by default the middle. @param {number} to @param {number[]} at */
  function zoom(to, at = []) {
    const [frame, old] = [view, graph].map(one => one.getBoundingClientRect())
    const [x = frame.x + frame.width / 2, y = frame.y + frame.height / 2] = at
    scale = Math.min(SCALE_MAX, Math.max(SCALE_MIN, to))
    resize()
    const now = graph.getBoundingClientRect()
    const ratio = now.width / old.width
    view.scrollBy(now.x + (x - old.x) * ratio - x, now.y + (y - old.y) * ratio - y)
  }
  const room = () => Math.min(1.5, (view.offsetWidth - PADDING - 1) / size().width, (view.offsetHeight - PADDING - 1) / size().height)

  byId('zoom-in').onclick = () => zoom(scale * STEP)
  byId('zoom-out').onclick = () => zoom(scale / STEP)
  byId('fit').onclick = () => zoom(room())
  reset.onclick = () => zoom(1)
  full.onclick = () => {
    const fills = full.ariaPressed !== 'true'
    if (fills) before = [scale, view.scrollLeft, view.scrollTop, scrollY]
    full.ariaPressed = String(fills)
    zoom(fills ? Math.max(room(), Math.min(scale, 0.5)) : before[0])
    if (fills) return view.focus()
    view.scrollTo(before[1], before[2])
    scrollTo(0, before[3])
  }
  document.addEventListener('keydown', ({ key }) => {
    if (key === 'Escape' && full.ariaPressed === 'true' && !document.querySelector('dialog')) full.click()
  })
  on('wheel', event => {
    if (!event.ctrlKey && !event.metaKey) return
    event.preventDefault()
    zoom(scale * Math.exp(-event.deltaY / 300), [event.x, event.y])
  }, { passive: false })
  on('dragstart', event => event.preventDefault())
  on('pointerdown', () => { moved = 0 })
  on('pointermove', event => {
    if (event.buttons !== 1 || event.pointerType === 'touch' || !view.matches(':active')) return
    moved += Math.abs(event.movementX) + Math.abs(event.movementY)
    view.scrollBy(-event.movementX, -event.movementY)
    // A drag continues outside the frame, and does not click a link.
    if (moved > 4) view.setPointerCapture(event.pointerId)
  })
  for (const type of /** @type {const} */ (['touchstart', 'touchmove'])) {
    on(type, event => {
      const [a, b] = event.touches
      if (!b) return
      if (event.cancelable) event.preventDefault()
      const now = Math.hypot(a.clientX - b.clientX, a.clientY - b.clientY) || 1
      if (type === 'touchmove') zoom(scale * now / (spread || now), [(a.clientX + b.clientX) / 2, (a.clientY + b.clientY) / 2])
      spread = now
    }, { passive: false })
  }
  // A live update may change the graph's size.
  document.addEventListener('drawn', resize)

  byId('graph-tools').hidden = false
  resize()
  // On a narrow screen, fit the graph if it stays readable.
  // A map may get smaller, because a table repeats it.
  const isMap = graph.matches('.map')
  if (innerWidth <= 800 && room() < 0.98) zoom(room() >= (isMap ? 0.4 : 0.6) ? room() : isMap ? 0.7 : 1)
  // The boxes of a map are sorted by name, so without a focus it opens at its top left corner.
  const first = graph.querySelector(isMap ? '[aria-current]' : 'a')?.getBoundingClientRect()
  const frame = view.getBoundingClientRect()
  if (first) view.scrollBy(first.x + first.width / 2 - frame.x - frame.width / 2, first.y - frame.y - frame.height / 2)
  else view.scrollTo(0, 0)
}

// A live update may add the graph.
const start = () => byId('graph-tools')?.hidden && mount(byId('graph-view'))
document.addEventListener('drawn', start)
start()
