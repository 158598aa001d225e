// Saving: review the diff, resolve a concurrent change, and submit. The page stays open until the
// server has accepted the file, so a failure loses neither the text nor the undo history.
import { t } from '../language.mjs'
import { prefixed, scoped } from '../stream.js'
import { diffRows, merge } from './compare.js'

const ROWS_MAX = 2_000
const TIMEOUT_MS = 30_000
const SIGNS = { added: '+', removed: '−' }

const byId = id => document.getElementById(id)

/** Sends a request, and throws an error for the user if the server cannot handle it. */
export async function request(url, options) {
  const response = await fetch(url, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => null)
  if (!response) throw new Error(t('The server is unreachable.'))
  if (response.status === 401) throw new Error(t('You are signed out. Sign in again in another tab.'))
  if (response.status === 413) throw new Error(t('The file is too large for the server or its proxy (nginx: client_max_body_size).'))
  return response
}

function showDiff(element, before, after) {
  const all = diffRows(before, after)
  const rows = all.slice(0, ROWS_MAX)
  if (all.length > ROWS_MAX) rows.push({ kind: 'gap', text: t('{count} more lines', all.length - ROWS_MAX) })
  if (!all.length) rows.push({ kind: 'gap', text: t('The text is unchanged.') })
  element.replaceChildren(...rows.map(({ kind, number, text }) => {
    const row = document.createElement('div')
    row.className = kind
    for (const part of [number, SIGNS[kind], text]) row.appendChild(document.createElement('span')).textContent = part ?? ''
    return row
  }))
}

export class Saver {
  /** The stored workflow as of the last review. Version 0 means that it does not exist. */
  #latest = null
  #merged = null
  #isBusy = false
  #isSaved = false

  /** `replaceText` changes the text as one undo step. */
  constructor(form, doc, replaceText) {
    Object.assign(this, { form, doc, replaceText, dialog: byId('review') })
    this.fields = new URLSearchParams(new FormData(form))
    /** The text that the edit is based on. A page that answers a form does not know it. */
    this.base = 'unsaved' in form.dataset ? null : form.elements.source.defaultValue
    form.addEventListener('submit', event => {
      event.preventDefault()
      this.review()
    })
    byId('confirm').addEventListener('click', () => this.#attempt(() => this.#save()))
    byId('merge').addEventListener('click', () => this.#merge())
    byId('cancel').addEventListener('click', () => this.dialog.close())
    addEventListener('beforeunload', event => { if (this.isDirty() && !this.#isSaved) event.preventDefault() })
    addEventListener('pageshow', () => { this.#isSaved = false })
  }

  isDirty() { return this.doc.text() !== this.base }

  /** The form's fields with the current text. */
  body(more) { return new URLSearchParams({ ...Object.fromEntries(this.fields), source: this.doc.text(), ...more }) }

  review() { return this.#attempt(() => this.#review()) }

  async #attempt(work) {
    if (this.#isBusy) return
    this.#isBusy = true
    this.dialog.ariaBusy = 'true'
    byId('refusal').hidden = true
    try {
      await work()
    } catch (error) {
      byId('refusal').hidden = false
      byId('refusal').lastElementChild.textContent = t('{message} Your text is still in the editor.', error.message)
    }
    this.#isBusy = false
    this.dialog.ariaBusy = null
    if (!this.dialog.open && !this.#isSaved) this.dialog.showModal()
  }

  async #fetchLatest() {
    const missing = { version: 0, source: '' }
    if (!this.fields.get('name')) return missing
    const response = await request(scoped(prefixed(`/v1/workflows/${encodeURIComponent(this.fields.get('name'))}`)), { cache: 'no-store' })
    if (response.status === 404) return missing
    const body = await response.json().catch(() => ({}))
    if (!response.ok) throw new Error(t('Cannot read the stored workflow: {detail}.', body.detail ?? t('status {status}', response.status)))
    return { ...body, source: body.source.replace(/\r\n?/g, '\n') }
  }

  async #review() {
    for (const id of ['conflict', 'comparison', 'merge', 'confirm']) byId(id).hidden = true
    const latest = this.#latest = await this.#fetchLatest()
    const isSame = key => String(latest[key] ?? '') === (this.fields.get(key) ?? '')
    const hasConflict = !isSame('version') || !isSame('index')
    const hasTheirs = hasConflict && latest.version > 0 && this.base !== null
    this.#merged = hasTheirs ? merge(this.base, this.doc.text(), latest.source) : null
    if (hasConflict) byId('conflict').querySelector('span').textContent = this.#describeConflict(isSame('bundle'))
    if (hasTheirs) showDiff(byId('theirs'), this.base, latest.source)
    showDiff(byId('changes'), latest.source, this.doc.text())
    byId('changes-title').textContent = !latest.version ? t('New file')
      : hasConflict ? t('Changes to version {version} if you overwrite it', latest.version) : t('Changes to version {version}', latest.version)
    const overwrites = hasConflict && latest.version > 0
    byId('confirm').textContent = overwrites ? t('Overwrite their change') : t('Save as version {version}', latest.version + 1)
    byId('confirm').className = overwrites ? 'grave' : 'main'
    const shown = { conflict: hasConflict, 'their-change': hasTheirs, comparison: true, merge: this.#merged !== null, confirm: true }
    for (const [id, isShown] of Object.entries(shown)) byId(id).hidden = !isShown
    if (!this.dialog.open) this.dialog.showModal()
    // A second Enter must never overwrite another person's change.
    byId(!hasConflict ? 'confirm' : this.#merged === null ? 'cancel' : 'merge').focus()
  }

  #describeConflict(hasSameFiles) {
    const { version } = this.#latest
    if (!version) return t('The workflow was deleted while you were editing. Saving creates it again.')
    return [
      t('Version {version} was saved while you were editing.', version),
      this.#merged === null ? t('It cannot be merged automatically. Copy the parts that you need into your text, then overwrite it.') : t('You can merge it into your text.'),
      hasSameFiles ? '' : t('It also has different project files. Overwriting restores the files of the version that you opened.'),
    ].join(' ')
  }

  /** Takes the other person's change into the text, and continues from their version. */
  #merge() {
    if (this.#isBusy) return
    for (const key of ['version', 'index', 'bundle']) this.fields.set(key, this.#latest[key] ?? '')
    this.base = this.#latest.source
    this.replaceText(this.#merged)
    byId('save').textContent = t('Save as version {version}', this.#latest.version + 1)
    this.review()
  }

  async #save() {
    const { version, index = '' } = this.#latest
    const response = await request(scoped(location.pathname), { method: 'POST', body: this.body({ act: 'save', version, index }) })
    if (response.redirected && response.ok) {
      this.#isSaved = true
      return location.assign(response.url)
    }
    const page = new DOMParser().parseFromString(await response.text(), 'text/html')
    const refusal = page.querySelector('[data-code]')?.dataset
    // Another version arrived during the review.
    if (refusal?.code === 'version-mismatch' && this.fields.get('name')) return this.#review()
    throw new Error(refusal ? refusal.detail + t('.') : t('The server answered with status {status}.', response.status))
  }
}
