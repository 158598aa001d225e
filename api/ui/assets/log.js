// @ts-check
// Follows a growing log until the user scrolls up.
import { read } from './stream.js'

/** @type {HTMLElement | null} */
let list = null
/** @type {HTMLElement | null} */
let follow = null
let frame = 0
/** More rows would make the page slow. */
const ROWS_MAX = 5_000

/** @param {HTMLElement | null} button */
const isOn = button => button?.getAttribute('aria-pressed') === 'true'

/** @param {HTMLElement | null} button @param {() => void} then */
function toggle(button, then) {
  if (!button?.hidden) return
  button.hidden = false
  button.addEventListener('click', () => { button.setAttribute('aria-pressed', String(!isOn(button))); then() })
}

const toEnd = () => isOn(follow) && scrollTo(0, document.body.scrollHeight)
const leave = () => isOn(follow) && follow?.click()

/** @param {Element | null | undefined} row */
const offset = row => row?.querySelector('a')?.hash.slice(2) ?? ''

/** @param {HTMLElement} list */
function dropFirst(list) {
  list.firstElementChild?.remove()
  const earlier = document.querySelector('[id^=earlier-]')
  earlier?.removeAttribute('hidden')
  earlier?.querySelector('a')?.setAttribute('href', `?attempt=${list.id.slice(6)}&until=${offset(list.firstElementChild)}`)
}

/** @param {HTMLElement} list @param {string} path */
async function goOn(list, path) {
  const url = new URL(path, location.href)
  /** The row that a resumed stream repeats. @type {Element | null} */
  let last = null
  for (;;) {
    try {
      await read(url.href, line => {
        if (!line) return
        last?.remove()
        last = null
        list.insertAdjacentHTML('beforeend', line)
        // A progress bar is sent again whenever it changes.
        const before = list.lastElementChild?.previousElementSibling
        if (offset(before) === offset(list.lastElementChild)) before?.remove()
        if (list.childElementCount > ROWS_MAX) dropFirst(list)
        cancelAnimationFrame(frame)
        frame = requestAnimationFrame(toEnd)
      })
      return
    } catch (error) {
      // The log is gone.
      if (/** @type {any} */ (error).status === 404) return
      last = list.lastElementChild
      if (last) url.searchParams.set('offset', offset(last))
      await new Promise(resolve => setTimeout(resolve, 1_000))
    }
  }
}

/** Follows the current log, which changes when an attempt starts. */
function begin() {
  const found = /** @type {HTMLElement | null} */ (document.querySelector('.paper .log'))
  if (!found || found === list) return
  list = found
  follow = document.getElementById('follow')
  const wrap = document.getElementById('wrap')
  const lay = () => list?.classList.toggle('long', !isOn(wrap))
  toggle(wrap, lay)
  lay()
  if (!list.dataset.follow) return
  toggle(follow, toEnd)
  if (!location.hash) toEnd()
  goOn(list, list.dataset.follow)
}

begin()
document.addEventListener('drawn', begin)
addEventListener('wheel', event => event.deltaY < 0 && leave(), { passive: true })
addEventListener('touchmove', leave, { passive: true })
addEventListener('keydown', event => ['PageUp', 'Home', 'ArrowUp'].includes(event.key) && leave())
