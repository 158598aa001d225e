// @ts-check
// Keyboard shortcuts. `data-go` marks the target of `g` plus a letter, and `data-key` marks an
// element that its letter clicks or focuses.
import { catalog, t } from './language.mjs'
import { prefixed, scoped } from './stream.js'

/** @type {HTMLDialogElement | undefined} */
let open
let going = false

/** @param {string} html */
function dialog(html) {
  open?.remove()
  open = document.createElement('dialog')
  open.innerHTML = html
  open.addEventListener('close', () => { open?.remove(); open = undefined })
  open.addEventListener('click', event => event.target === open && open.close())
  document.body.append(open)
  open.showModal()
  return open
}

/** Links and actions on this page, except approval forms. @returns {{ name: string, kind: string, href: string, pressed?: HTMLElement }[]} */
const places = () => /** @type {HTMLElement[]} */ ([...document.querySelectorAll('#side nav a, #side [data-key], #main .acts :is(a, summary, button:enabled)')])
  .filter(one => (one.dataset.go || one.checkVisibility()) && !one.closest('.question, #nested'))
  .map(pressed => ({ name: pressed.ariaLabel ?? pressed.textContent?.trim() ?? '', kind: '', href: pressed.getAttribute('href') ?? '', pressed }))

/** @param {HTMLElement} wanted */
function press(wanted) {
  wanted.click()
  const field = /** @type {HTMLElement | null} */ (wanted.parentElement?.querySelector('.act[open] input:not([type=hidden])'))
  field?.focus()
}

/** @param {string} path */
const page = path => scoped(prefixed(path.replace('/v1', '').replace(/^\/(variables|environments|secrets|calendars)\/.*/, '/settings').replace(/^(\/channels)\/.*/, '$1')))

/** @param {string} path */
const ask = async path => {
  const answer = await fetch(scoped(prefixed(path)))
  if (!answer.ok) throw answer
  return (await answer.json()).items ?? []
}

/** @param {string} state */
const runKind = state => t('{state} run', catalog.messages?.[state.replace('_', ' ')] ?? state)

async function find() {
  const box = dialog(`<input aria-label="${t('Search')}" placeholder="${t('Search pages, workflows, runs and actions')}" role="combobox" aria-expanded="true" aria-controls="found"><ul id="found" role="listbox"></ul>`)
  const input = /** @type {HTMLInputElement} */ (box.querySelector('input'))
  const list = /** @type {HTMLElement} */ (box.querySelector('ul'))
  let near = places()
  /** Search results from the server. @type {typeof near} */
  let far = []
  let at = 0
  let turn = 0
  /** Shown in an empty list. */
  let word = ''
  const show = () => {
    const words = input.value.toLowerCase().split(/\s+/)
    const here = near.filter(({ name, kind }) => words.every(word => `${name} ${kind}`.toLowerCase().includes(word)))
    const found = here.concat(far.filter(({ href }) => here.every(one => one.href !== href))).slice(0, 30)
    at = Math.max(0, Math.min(at, found.length - 1))
    list.replaceChildren(...found.map(({ name, kind, href, pressed }, index) => {
      const [item, link, small] = ['li', 'a', 'small'].map(tag => document.createElement(tag))
      item.role = 'none'
      link.role = 'option'
      link.id = `found-${index}`
      link.ariaSelected = String(index === at)
      link.setAttribute('href', href)
      if (!href && pressed) link.addEventListener('click', event => { event.preventDefault(); box.close(); press(pressed) })
      link.textContent = name
      small.textContent = kind
      link.append(small)
      item.append(link)
      return item
    }))
    input.setAttribute('aria-activedescendant', found.length ? `found-${at}` : '')
    if (!found.length) list.innerHTML = `<li class="soft">${word}</li>`
    list.children[at]?.scrollIntoView({ block: 'nearest' })
  }
  const fetchMatches = async () => {
    const [mine, text] = [++turn, input.value.trim()]
    word = t('Searching…')
    const hits = text ? await ask(`/v1/search?stale=true&limit=20&q=${encodeURIComponent(text)}`).catch(() => null) : []
    // Ignore an outdated response.
    if (mine !== turn) return
    word = hits ? t('No results.') : t('Search is unavailable.')
    far = (hits ?? []).map((/** @type {any} */ { kind, id, about, path, workflow, state }) => kind === 'run'
      ? { name: `${workflow} ${id.slice(-8)}`, kind: runKind(state), href: page(path) }
      : { name: kind === 'worker' ? about : id, kind: t(kind), href: page(path) })
    show()
  }
  input.addEventListener('input', () => { at = 0; fetchMatches(); show() })
  input.addEventListener('keydown', event => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (step) { at += step; show(); event.preventDefault() }
    if (event.key !== 'Enter') return
    // Otherwise Enter would submit the form that opens.
    event.preventDefault()
    ;/** @type {HTMLElement | null} */ (list.querySelector('[aria-selected=true]'))?.click()
  })
  show()
  const runs = await ask('/v1/runs?limit=50&stale=true').catch(() => [])
  near = near.concat(runs.map((/** @type {any} */ { id, workflow, state }) => ({ name: `${workflow} ${id.slice(-8)}`, kind: runKind(state), href: prefixed(`/runs/${id}`) })))
  show()
}

function help() {
  const keys = [['⌘K', t('Search')], ['j k', t('Next or previous row')], ['Enter', t('Open the selected row')], ['?', t('Show shortcuts')]]
  for (const place of document.querySelectorAll('[data-go]')) keys.push([`g ${place.getAttribute('data-go')}`, place.textContent?.trim() ?? ''])
  for (const place of [...document.querySelectorAll('[data-key]')].filter(one => one.checkVisibility())) {
    const name = place.getAttribute('aria-label') ?? place.textContent?.trim() ?? ''
    keys.push([place.getAttribute('data-key') ?? '', name])
  }
  const list = dialog(`<h2>${t('Keyboard shortcuts')}</h2><ul></ul>`).querySelector('ul')
  list?.append(...keys.map(([key, name]) => {
    const [item, line, sign] = ['li', 'a', 'kbd'].map(tag => document.createElement(tag))
    line.textContent = name
    sign.textContent = key
    line.append(sign)
    item.append(line)
    return item
  }))
}

/** @param {number} step */
function move(step) {
  const rows = /** @type {HTMLElement[]} */ ([...document.querySelectorAll('a.row')])
  const at = rows.findIndex(row => row === document.activeElement)
  rows[Math.max(0, Math.min(at + step, rows.length - 1))]?.focus()
}

document.addEventListener('keydown', event => {
  if ((event.metaKey || event.ctrlKey) && event.key === 'k') { event.preventDefault(); find(); return }
  const target = /** @type {HTMLElement} */ (event.target)
  const form = /** @type {HTMLDetailsElement | null} */ (document.querySelector('.act[open]'))
  if (event.key === 'Escape' && form && !open) {
    form.open = false
    form.querySelector('summary')?.focus()
    return
  }
  if (event.metaKey || event.ctrlKey || event.altKey || open || target.matches('input, textarea, select')) return
  const is = going ? 'data-go' : 'data-key'
  going = !going && event.key === 'g'
  if (event.key === '?') return help()
  if (is === 'data-key' && (event.key === 'j' || event.key === 'k')) return move(event.key === 'j' ? 1 : -1)
  const all = /** @type {HTMLElement[]} */ ([...document.querySelectorAll(`[${is}="${CSS.escape(event.key)}"]`)])
  const wanted = all.find(one => one.dataset.go || one.checkVisibility())
  if (!wanted && event.key === '/') { event.preventDefault(); find(); return }
  if (!wanted || going) return
  event.preventDefault()
  if (wanted.matches('input')) return wanted.focus()
  press(wanted)
})

/** How long a form stays busy, in case no new page loads. */
const BUSY_MS = 10_000

// Prevent double submission.
document.addEventListener('submit', event => {
  const form = /** @type {HTMLFormElement} */ (event.target)
  const free = () => { form.ariaBusy = null }
  if (form.ariaBusy) event.preventDefault()
  if (form.ariaBusy || event.defaultPrevented || form.method === 'get') return
  form.ariaBusy = 'true'
  setTimeout(free, BUSY_MS)
  addEventListener('pageshow', free, { once: true })
})

const button = document.getElementById('find')
if (button) { button.hidden = false; button.addEventListener('click', find) }

for (const here of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('nav [aria-current]'))) {
  const row = /** @type {HTMLElement} */ (here.closest('nav'))
  row.scrollLeft = here.getBoundingClientRect().left - row.getBoundingClientRect().left - 40
}
