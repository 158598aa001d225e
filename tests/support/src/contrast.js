// Returns the text on this page whose contrast is below WCAG 2.2 (1.4.3, level AA), each with its
// contrast ratio. Runs as the body of a function.

const context = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })

/** The relative luminance of these colours painted on top of each other. */
function luminance(colours) {
  context.clearRect(0, 0, 1, 1)
  for (const colour of colours) {
    context.fillStyle = colour
    context.fillRect(0, 0, 1, 1)
  }
  const linear = [...context.getImageData(0, 0, 1, 1).data].map(value => value / 255)
    .map(value => value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4)
  return linear[0] * 0.2126 + linear[1] * 0.7152 + linear[2] * 0.0722
}

/** The background colours behind an element, bottom first. */
function backgrounds(element) {
  const colours = []
  for (let at = element; at; at = at.parentElement) {
    // In SVG, the background of a text element is a sibling rect.
    const box = at instanceof SVGElement && at !== element && at.querySelector(':scope > rect')
    colours.unshift(getComputedStyle(at).backgroundColor)
    if (box) colours.splice(1, 0, getComputedStyle(box).fill)
  }
  return colours
}

const found = new Set()
const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
while (texts.nextNode()) {
  const element = texts.currentNode.parentElement
  const text = texts.currentNode.nodeValue.trim()
  if (!text || !element.checkVisibility() || element.closest('title, :disabled, script, .symbols')) continue
  const style = getComputedStyle(element)
  const below = backgrounds(element)
  const colour = element instanceof SVGElement ? style.fill : style.color
  const [dark, bright] = [luminance(below), luminance([...below, colour])].sort((one, other) => one - other)
  const contrast = (bright + 0.05) / (dark + 0.05)
  const size = parseFloat(style.fontSize)
  const isLarge = size >= 24 || (size >= 18.66 && style.fontWeight >= 700)
  if (contrast < (isLarge ? 3 : 4.5)) found.add(`${contrast.toFixed(2)} ${element.tagName} ${element.className} ${text}`)
}
return [...found]
