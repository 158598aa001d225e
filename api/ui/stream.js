// @ts-check
/**
 * Reads a streaming response line by line.
 * @param {string} url
 * @param {(line: string) => void} onLine
 * @param {AbortSignal} [signal]
 */
export async function read(url, onLine, signal) {
  const response = await fetch(url, { signal })
  if (!response.ok || !response.body) throw Object.assign(new Error(response.statusText), { status: response.status })
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  for (let rest = ''; ;) {
    const { done, value } = await reader.read()
    if (done) return
    const lines = (rest + value).split('\n')
    rest = lines.pop() ?? ''
    lines.forEach(onLine)
  }
}
