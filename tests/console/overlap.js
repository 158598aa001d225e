// @ts-check
// `layoutFaults()` lists the texts that overlap, touch or are cut off.
{
  /** @typedef {{ left: number, right: number, top: number, bottom: number }} Box */
  /** @typedef {Box & { element: Element, text: string }} Line */

  /** The least space between the texts of two table cells, in pixels. */
  const GAP = 4

  /** @param {Element} element */
  const ancestors = element => {
    const all = []
    for (let at = /** @type {Element | null} */ (element); at; at = at.parentElement) all.push(at)
    return all
  }

  /** @returns {Line[]} */
  const lines = () => {
    const [found, walker] = [/** @type {Line[]} */ ([]), document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)]
    for (let node = walker.nextNode(); node; node = walker.nextNode()) {
      const [element, text, range] = [node.parentElement, node.textContent ?? '', new Range()]
      if (!text.trim() || !element?.checkVisibility({ visibilityProperty: true })) continue
      // `checkVisibility` misses a hidden group of an SVG.
      const group = element.closest('g')
      if (group && getComputedStyle(group).display === 'none') continue
      // The editor and the API's page are those of libraries.
      if (element.closest('.cm-editor, .swagger-ui, textarea, #canvas-form .item > label, .skip, .filters button')) continue
      range.setStart(node, text.length - text.trimStart().length)
      range.setEnd(node, text.trimEnd().length)
      for (const { left, right, top, bottom, width, height } of range.getClientRects()) {
        // A line's box is taller than its letters.
        const slack = Math.min(width, height) / 4
        if (width && height) found.push({ left, right, top: top + slack, bottom: bottom - slack, element, text: text.trim().slice(0, 40) })
      }
    }
    return found
  }

  /** Cuts a line to its visible part. Returns whether the rest is out of reach. @param {Line} line */
  const clip = line => {
    let [reachesAcross, reachesDown] = [false, false]
    const frame = line.element.closest('.graph a')?.querySelector('rect')?.getBoundingClientRect()
    if (frame && (line.left < frame.left - 1 || line.right > frame.right + 1)) return true
    for (const element of ancestors(line.element)) {
      const { overflowX, overflowY, textOverflow, display } = getComputedStyle(element)
      if (overflowX === 'visible' || display === 'inline') continue
      const { left, right, top, bottom } = element.getBoundingClientRect()
      reachesAcross ||= ['auto', 'scroll'].includes(overflowX) || textOverflow === 'ellipsis'
      reachesDown ||= ['auto', 'scroll'].includes(overflowY)
      if (!reachesAcross && (line.left < left - 1 || line.right > right + 1)) return true
      if (!reachesDown && (line.top < top - 1 || line.bottom > bottom + 1)) return true
      Object.assign(line, {
        left: Math.max(line.left, left), right: Math.min(line.right, right), top: Math.max(line.top, top), bottom: Math.min(line.bottom, bottom),
      })
    }
    return !reachesAcross && (line.left < -1 || line.right > document.documentElement.clientWidth + 1)
  }

  /** Text scrolls behind a sticky header on purpose. @param {Line} line */
  const layer = line => ancestors(line.element).find(element => getComputedStyle(element).position === 'sticky')

  const layoutFaults = async () => {
    // A chart follows a new width only with the next frame.
    await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))
    const all = lines()
    const faults = all.filter(clip).map(line => `cut off: ${line.text}`)
    const shown = all.filter(line => line.left < line.right && line.top < line.bottom).sort((one, other) => one.top - other.top)
    shown.forEach((one, at) => {
      for (let next = at + 1; next < shown.length && shown[next].top < one.bottom; next++) {
        const other = shown[next]
        // Truncated text has a second box for its ellipsis.
        if (one.element === other.element && one.text === other.text) continue
        const [cell, otherCell] = [one, other].map(line => line.element.closest('.rows :is(td, th)'))
        const gap = Math.max(other.left - one.right, one.left - other.right)
        if (gap < (cell === otherCell ? -2 : GAP) && layer(one) === layer(other)) faults.push(`overlap: ${one.text} | ${other.text}`)
      }
    })
    return [...new Set(faults)]
  }

  Object.assign(window, { layoutFaults })
}
