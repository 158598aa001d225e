// @ts-check
/** Adds the path prefix of a reverse proxy. @param {string} path */
export const prefixed = path => new URL('..', import.meta.url).pathname + path.slice(1)

/** Adds a namespace to a URL, by default that of the page. @param {string} url */
export const scoped = (url, namespace = document.body.dataset.namespace) =>
  namespace ? `${url}${url.includes('?') ? '&' : '?'}namespace=${encodeURIComponent(namespace)}` : url

/** Behind some proxies, only a final mark shows that a stream is complete. */
const MARK = 'quorate-mark-end'

/**
 * Reads a streaming response line by line.
 * @param {string} url
 * @param {(line: string) => void} onLine
 * @param {AbortSignal} [signal]
 */
export async function read(url, onLine, signal) {
  const response = await fetch(url, { signal, headers: { [MARK]: 'true' } })
  if (!response.ok || !response.body) throw Object.assign(new Error(response.statusText), { status: response.status })
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  for (let rest = ''; ;) {
    const { done, value } = await reader.read()
    if (done && response.headers.has(MARK) && rest !== '\x04') throw new Error('interrupted')
    if (done) return
    const lines = (rest + value).split('\n')
    rest = lines.pop() ?? ''
    lines.forEach(onLine)
  }
}
