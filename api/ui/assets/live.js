// @ts-check
// Live updates: when `/bell` reports a change, fetch the page again and patch the differences.
import { catalog, t } from './language.mjs'
import { prefixed, read } from './stream.js'

const topic = document.body.dataset.topic
/** Pages with a form or a new token keep their main content. */
const isTheirs = topic === 'quorum' || 'refused' in document.body.dataset
const parts = isTheirs ? ['side', 'unled'] : ['side', 'main']
/** An idle `/bell` stream sends a heartbeat every 5 s. */
const SILENCE_MS = 15_000
/** After a slower update, wait equally long to limit server load. */
const SLOW_MS = 100
const NEWS_MS = 8_000
const NOTICE_MS = 10_000
const [away, onward, news] = ['away', 'onward', 'news'].map(id => /** @type {HTMLElement} */ (document.getElementById(id)))
const leads = () => document.querySelector('#quorum small')?.getAttribute('data-leader') ?? ''
let led = leads()
let newsTimer = 0
/** Timer for switching nodes; -1 while probing them. */
let leaving = 0
/** How far the browser's clock is ahead of the server's. */
const ahead = Date.now() - Date.parse(document.body.dataset.now ?? '')
let seen = new Date()
let drawing = false
let again = false
/** Identifies the current content, so the server sends only changes. */
let drawn = ''
/** Elements that the server omitted as unchanged. @type {Map<string, Element | null>} */
let kept = new Map()

/**
 * Patches `from` to match `to`, keeping user state. Elements are matched by id, so a form
 * never turns into the form of another approval.
 * @param {Element} from
 * @param {Element} to
 */
function morph(from, to) {
  if (to.hasAttribute('data-same') || from.isEqualNode(to) || from.hasAttribute('data-keep')) return
  for (const { name, value } of to.attributes) {
    // Keep what the user closed.
    if (name !== 'open' && from.getAttribute(name) !== value) from.setAttribute(name, value)
  }
  for (const { name } of [...from.attributes]) {
    if (!to.hasAttribute(name) && !['open', 'style', 'aria-busy'].includes(name)) from.removeAttribute(name)
  }
  const stay = new Set([...to.children].map(child => child.id))
  const known = new Map([...from.children].filter(child => child.id).map(child => [child.id, child]))
  for (const [id, child] of known) if (!stay.has(id) && !isUsed(child)) child.remove()
  let at = from.firstChild
  for (const wanted of [...to.childNodes]) {
    const id = wanted instanceof Element && wanted.id
    const same = id && known.get(id)
    if (same) {
      while (at && at !== same && !(at instanceof Element && at.id)) at = drop(at)
      if (at !== same) move(from, same, at)
      at = same.nextSibling
      morph(same, wanted)
    } else if (at && !id && at.nodeName === wanted.nodeName && !(at instanceof Element && at.id)) {
      if (at instanceof Element) morph(at, /** @type {Element} */ (wanted))
      else if (at.nodeValue !== wanted.nodeValue) at.nodeValue = wanted.nodeValue
      at = at.nextSibling
    } else from.insertBefore(whole(wanted), at)
  }
  while (at) at = isUsed(at) ? at.nextSibling : drop(at)
}

/** Fills in the omitted parts of a new node. @param {any} node */
function whole(node) {
  for (const empty of node.querySelectorAll?.('[data-same]') ?? []) empty.replaceWith(whole(empty))
  return node.hasAttribute?.('data-same') && kept.get(node.id) || node
}

/**
 * An element with the focus is kept, so the user can finish typing.
 * @param {ChildNode} node
 */
const isUsed = node => node instanceof Element && !!node.id && node.contains(document.activeElement)

/** @param {ChildNode} node */
function drop(node) {
  const next = node.nextSibling
  node.remove()
  return next
}

/**
 * Moves an element, keeping the focus if the browser can.
 * @param {any} into @param {Element} child @param {ChildNode | null} before
 */
const move = (into, child, before) => into.moveBefore ? into.moveBefore(child, before) : into.insertBefore(child, before)

async function draw() {
  again = true
  if (drawing) return
  drawing = true
  while (again) {
    again = false
    const began = performance.now()
    const response = await fetch(location.href, { headers: { 'quorate-drawn': drawn }, signal: AbortSignal.timeout(SILENCE_MS) })
    if (response.status === 401) return leave()
    if (response.status >= 500) throw response
    const page = new DOMParser().parseFromString(await response.text(), 'text/html')
    kept = new Map([...page.querySelectorAll('[data-same]')].map(({ id }) => [id, document.getElementById(id)]))
    // If patching fails, fetch the full page next time.
    drawn = ''
    const wasLost = isLost()
    for (const id of parts) {
      const [have, wanted] = [document.getElementById(id), page.getElementById(id)]
      if (have && wanted) morph(have, wanted)
    }
    drawn = response.headers.get('quorate-drawn') ?? ''
    if (isTheirs && wasLost && !isLost()) free()
    document.title = page.title
    announceLeaderChange()
    document.dispatchEvent(new Event('drawn'))
    seen = new Date()
    const took = performance.now() - began
    if (took > SLOW_MS) await new Promise(resolve => setTimeout(resolve, took))
  }
  drawing = false
}

let retry = 0

function redraw() {
  clearTimeout(retry)
  draw().catch(() => { drawing = false; retry = setTimeout(redraw, 1_000) })
}

/** Clears the page after sign-out, unless it has user input. */
function leave() {
  if (document.querySelector('form[aria-busy]')) setTimeout(leave, 100)
  else if (!isTheirs) location.reload()
}

const isLost = () => document.getElementById('unled')?.hidden === false

function free() {
  const locked = /** @type {NodeListOf<HTMLButtonElement>} */ (document.querySelectorAll('#main button:disabled:not([hidden])'))
  for (const button of locked) button.disabled = false
}

/** The page itself shows a missing leader. */
function announceLeaderChange() {
  const now = leads()
  if (now === led || !now) return
  led = now
  news.textContent = t('Leader changed: node {now} is leader.', now)
  clearTimeout(newsTimer)
  newsTimer = setTimeout(() => { news.textContent = '' }, NEWS_MS)
}

/** @param {boolean} is */
function setUnreachable(is) {
  if (!is) { stay(); leaving = 0 }
  // Under a prefix, failover is the proxy's job.
  if (is && !isTheirs && !leaving && prefixed('/') === '/') switchNode()
  away.hidden = !is
  const time = away.querySelector('time')
  if (time) time.textContent = seen.toLocaleTimeString(catalog.messages && document.documentElement.lang)
}

function stay() {
  clearTimeout(leaving)
  onward.hidden = true
}

/** Switches to a reachable node. An icon can be fetched across origins. */
async function switchNode() {
  leaving = -1
  // The token cookie is shared across ports, but not hosts.
  const knows = (/** @type {HTMLAnchorElement} */ link) => !document.querySelector('.me') || link.hostname === location.hostname
  const asked = [...away.querySelectorAll('a')].filter(knows).map(link =>
    fetch(new URL('/assets/icon.svg', link.href), { mode: 'no-cors' }).then(() => link))
  const link = await Promise.any(asked).catch(() => null)
  // This node is back.
  if (leaving !== -1) return
  leaving = 0
  if (!link) return
  const [name, button] = onward.children
  name.textContent = link.textContent
  button.addEventListener('click', stay)
  onward.hidden = false
  leaving = setTimeout(() => {
    // Do not discard user input.
    const fields = /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll('input, textarea'))
    if (document.hidden) { stay(); leaving = 0 }
    else if ([...fields].some(field => field.value !== field.defaultValue)) stay()
    else location.href = link.href + location.search + location.hash
  }, NOTICE_MS)
}

/** Waits until the tab is visible, to save browser connections. */
const shown = () => new Promise(resolve => {
  if (!document.hidden) return resolve(0)
  document.addEventListener('visibilitychange', resolve, { once: true })
})

async function listen() {
  for (let first = true; ; first = false) {
    await shown()
    const stop = new AbortController()
    const hide = () => document.hidden && stop.abort()
    document.addEventListener('visibilitychange', hide)
    let timer = setTimeout(() => stop.abort(), SILENCE_MS)
    try {
      let begun = false
      await read(prefixed(`/bell?topic=${topic}`), line => {
        clearTimeout(timer)
        timer = setTimeout(() => stop.abort(), SILENCE_MS)
        setUnreachable(false)
        // The page may have changed before the stream opened.
        if (line || !begun) redraw()
        begun = true
      }, stop.signal)
    } catch (error) {
      const { status } = /** @type {any} */ (error)
      if (status === 401) return leave()
      // The node is reachable but busy.
      if (status) leaving = -1
    }
    clearTimeout(timer)
    document.removeEventListener('visibilitychange', hide)
    if (!document.hidden) {
      setUnreachable(true)
      await new Promise(resolve => setTimeout(resolve, first ? 200 : 1_000))
    }
  }
}

/** @param {number} ms */
function span(ms) {
  const s = Math.floor(ms / 1000)
  if (s < 10) return `${s}.${Math.floor(ms % 1000 / 100)}s`
  if (s < 60) return `${s}s`
  if (s < 3600) return `${Math.floor(s / 60)}m${s % 60 ? `${s % 60}s` : ''}`
  return `${Math.floor(s / 3600)}h${Math.floor(s / 60) % 60 ? `${Math.floor(s / 60) % 60}m` : ''}`
}

/** @param {string} text */
const units = text => text.replace(/[a-z]/g, unit => t(`unit|${unit}`))

/** Relative time in one unit, plus minutes for the next 24 hours. @param {number} ms */
function ago(ms) {
  if (ms <= -3_600_000 && ms > -86_400_000) return t('future|in {duration}', units(span(-ms)))
  const s = Math.floor(Math.abs(ms) / 1000)
  const age = s < 60 ? `${s}s` : s < 3600 ? `${Math.floor(s / 60)}m` : s < 172_800 ? `${Math.floor(s / 3600)}h` : `${Math.floor(s / 86_400)}d`
  return ms < 0 ? t('future|in {duration}', units(age)) : t('{duration} ago', units(age))
}

/** Update interval for the logs of running tasks. A timeline sets its own. */
const STALE_MS = 5_000

setInterval(() => {
  // Running tasks advance without change events.
  const works = document.querySelector('[data-refresh], [id^=log-] h2 [data-state=running]')
  // An update ends between two ticks, so round to the nearest tick.
  const isStale = works && Date.now() - seen.getTime() + 500 > Number(works.getAttribute('data-refresh') ?? STALE_MS)
  if (isStale && away.hidden && !document.hidden && !drawing) redraw()
  for (const time of document.querySelectorAll('time:is(.lasting, .ago)')) {
    const ms = Date.now() - ahead - Date.parse(time.getAttribute('datetime') ?? '')
    const text = time.className === 'ago' ? ago(ms) : units(span(Math.max(ms, 0)))
    if (time.textContent !== text) time.textContent = text
  }
}, 1000)

// The server formats all times, so it needs the browser's time zone.
const zone = /** @type {HTMLInputElement} */ (document.getElementById('browser-zone'))
const saved = zone.value || 'UTC'
zone.value = Intl.DateTimeFormat().resolvedOptions().timeZone
zone.disabled = false
if (zone.form && zone.checked && zone.value !== saved) {
  const body = new URLSearchParams(/** @type {any} */ (new FormData(zone.form)))
  fetch(zone.form.action, { method: 'POST', body, redirect: 'manual' }).then(() => topic && redraw())
}

document.addEventListener('stale', redraw)
if (topic) listen()
