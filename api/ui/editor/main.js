// The editor page. It replaces the textarea with the YAML pane and the canvas, and connects both to
// the document, to live validation and to saving.
import { t } from '../language.mjs'
import { prefixed, scoped } from '../stream.js'
import { mountCanvas } from './canvas.js'
import { completionSource } from './complete.js'
import { WorkflowDocument } from './document.js'
import { Saver, request } from './save.js'
import { TextPane } from './text.js'
import { isolateHistory } from './vendor.js'

/** The pause in typing after which the graph is updated and the file is validated. */
const PAUSE_MS = 200

const byId = id => document.getElementById(id)
const [form, findings, host] = ['editor', 'findings', 'text'].map(byId)
const textarea = form.elements.source
let timer = 0
/** The text that the findings describe; `null` after a failed request. */
let checked = textarea.defaultValue
let hasMovedCursor = false

const pane = new TextPane(host, textarea.value, onUpdate)
const doc = new WorkflowDocument(pane)
const saver = new Saver(form, doc, replaceText)

function onUpdate({ docChanged, selectionSet, view }) {
  hasMovedCursor ||= selectionSet && view.hasFocus
  if (docChanged) {
    textarea.value = doc.text()
    showState()
  }
  if (!docChanged && !selectionSet) return
  clearTimeout(timer)
  timer = setTimeout(onPause, PAUSE_MS)
}

function onPause() {
  doc.announce()
  if (hasMovedCursor && pane.view.hasFocus) doc.announceCursor()
  hasMovedCursor = false
  if (checked !== doc.text()) validate()
}

function showState() {
  // Unlike `disabled`, this keeps the focus on the button after the last step.
  byId('undo').ariaDisabled = String(!doc.canUndo())
  byId('redo').ariaDisabled = String(!doc.canRedo())
  byId('unsaved').hidden = !saver.isDirty()
}

function replaceText(insert) {
  pane.dispatch({ changes: { from: 0, to: pane.state.doc.length, insert }, annotations: isolateHistory.of('full') })
  doc.announce()
}

async function validate() {
  const text = doc.text()
  const result = await request(scoped(prefixed('/check')), { method: 'POST', body: saver.body({ picture: 'no' }) })
    .then(async response => response.ok ? { html: await response.text() } : { failure: t('The server answered with status {status}.', response.status) })
    .catch(error => ({ failure: error.message }))
  // Ignore an outdated response.
  if (text !== doc.text()) return
  checked = result.failure ? null : text
  if (result.failure) findings.textContent = t('Cannot validate. {failure}', result.failure)
  else findings.innerHTML = result.html
  showProblems()
}

function problemOf({ dataset: { severity, message, ...place } }) {
  const [line, column, endLine, endColumn] = [place.line, place.column, place.endLine, place.endColumn].map(Number)
  const from = pane.offset(line, column)
  // Underlining a whole task would hide the other problems in it.
  const to = Math.min(endLine ? pane.offset(endLine, endColumn) : from, pane.state.doc.lineAt(from).to)
  return { severity: severity === 'error' ? 'error' : 'warning', message, line: line || null, from, to: Math.max(from, to) }
}

function showProblems() {
  const problems = [...findings.querySelectorAll('.found')].map(problemOf)
  pane.showProblems(problems.filter(problem => problem.line))
  doc.announceProblems(problems)
}

function onKey(event) {
  if (!(event.ctrlKey || event.metaKey) || event.altKey || event.defaultPrevented) return
  const key = event.key.toLowerCase()
  if (key === 's') event.preventDefault()
  if (document.querySelector('dialog[open]')) return
  if (key === 's') {
    // A field of the task form applies its value when it loses the focus.
    const focused = event.composedPath()[0]
    focused.blur?.()
    focused.focus?.()
    return byId('save').click()
  }
  const isTyping = event.composedPath()[0].matches('textarea, input:not([type=checkbox], [type=radio]), [contenteditable]')
  if (isTyping || !['y', 'z'].includes(key)) return
  event.preventDefault()
  if (key === 'y' || event.shiftKey) doc.redo()
  else doc.undo()
}

/** The text can be edited and saved even if the schema cannot be loaded. */
async function loadSchema() {
  try {
    const response = await request(prefixed('/v1/schema/workflow.json'), { cache: 'no-cache' })
    if (response.ok) return await response.json()
  } catch {
    // Reported below.
  }
  byId('canvas').textContent = t('Cannot load the workflow schema, so the graph and completion are unavailable. Reload the page to try again.')
  return null
}

const hadFocus = document.activeElement === textarea
textarea.hidden = true
host.hidden = false
if (hadFocus) pane.moveCursor(textarea.selectionStart)
// Extensions and tests can still write to the textarea.
textarea.addEventListener('input', () => replaceText(textarea.value))
byId('undo').addEventListener('click', () => doc.undo())
byId('redo').addEventListener('click', () => doc.redo())
byId('hide-graph').addEventListener('click', ({ target }) => {
  target.textContent = byId('canvas').toggleAttribute('hidden') ? t('Show graph') : t('Hide graph')
})
document.addEventListener('keydown', onKey)
// The server is reachable again.
document.addEventListener('drawn', () => { if (checked === null) validate() })
findings.addEventListener('click', event => {
  const found = event.target.closest('.found')
  if (found && problemOf(found).line) pane.moveCursor(problemOf(found).from)
})
showState()
if (checked === doc.text()) showProblems()
else validate()

const schema = await loadSchema()
if (schema) {
  pane.enableCompletion(completionSource(schema, doc))
  mountCanvas(byId('canvas'), doc, schema)
}
document.body.dataset.editor = 'ready'
