// @ts-check
// Validates a workflow as the user types, and links errors to their position.
import { prefixed } from './stream.js'

const form = /** @type {HTMLFormElement} */ (document.getElementById('editor'))
const text = /** @type {HTMLTextAreaElement} */ (form.querySelector('textarea'))
const findings = /** @type {HTMLElement} */ (document.getElementById('findings'))
/** Debounce delay. */
const PAUSE_MS = 250
let timer = 0
let asked = 0
let isChecked = true

/** Highlighted YAML: comments, templates, strings, keys. */
const WORDS = /(?<=^|\s)(#.*$)|(\$\{\{.*?\}\})|("[^"\n]*"|'[^'\n]*')|([\p{L}\p{M}\p{N}_.-]+)(?=:(?:\s|$))/gmu
const KINDS = ['note', 'template', 'text', 'key']
const [numbers, paper] = ['numbers', 'paint'].map(name => {
  const layer = document.createElement('pre')
  layer.className = name
  layer.ariaHidden = 'true'
  text.before(layer)
  return layer
})

/** Draws the highlighted text and the line numbers. */
function paint() {
  const parts = []
  let end = 0
  for (const found of text.value.matchAll(WORDS)) {
    const span = document.createElement('span')
    span.className = KINDS[found.slice(1).findIndex(Boolean)]
    span.textContent = found[0]
    parts.push(text.value.slice(end, found.index), span)
    end = found.index + found[0].length
  }
  paper.replaceChildren(...parts, `${text.value.slice(end)}\n`)
  const wrong = new Set([...findings.querySelectorAll('[data-line]')].map(found => Number(found.getAttribute('data-line'))))
  numbers.replaceChildren(...text.value.split('\n').map((_, at) => {
    const line = document.createElement(wrong.has(at + 1) ? 'b' : 'span')
    line.textContent = `${at + 1}\n`
    return line
  }))
  scroll()
}

function scroll() {
  paper.scrollTo(text.scrollLeft, text.scrollTop)
  numbers.scrollTop = text.scrollTop
}

async function check() {
  const turn = ++asked
  const body = new URLSearchParams(/** @type {any} */ (new FormData(form)))
  const response = await fetch(prefixed('/check'), { method: 'POST', body }).catch(() => null)
  // Ignore an outdated response.
  if (turn !== asked) return
  isChecked = !!response?.ok
  if (response?.ok) findings.innerHTML = await response.text()
  else if (response?.status === 413) findings.textContent = 'The file is too large for the server or its proxy (nginx: client_max_body_size).'
  else findings.textContent = response ? 'Validation request failed.' : 'Cannot validate: the server is unreachable.'
  paint()
}

paint()
text.parentElement?.classList.add('painted')
text.addEventListener('scroll', scroll)
// The server is reachable again.
document.addEventListener('drawn', () => { if (!isChecked) check() })
text.addEventListener('input', () => {
  paint()
  clearTimeout(timer)
  timer = setTimeout(check, PAUSE_MS)
})

findings.addEventListener('click', event => {
  const found = /** @type {HTMLElement} */ (event.target).closest('[data-line]')
  const [line, column] = ['data-line', 'data-column'].map(name => Number(found?.getAttribute(name)))
  if (!line) return
  const before = text.value.split('\n').slice(0, line - 1).join('\n').length + (line > 1 ? 1 : 0)
  text.focus()
  text.setSelectionRange(before + column - 1, before + column)
})

text.addEventListener('keydown', event => {
  if ((event.metaKey || event.ctrlKey) && event.key === 's') {
    event.preventDefault()
    form.requestSubmit(form.querySelector('button.main'))
  }
})
