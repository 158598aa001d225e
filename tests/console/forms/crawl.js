// @ts-check

/** Follows the links from the home page. Returns the broken ones, and the forms that change something. */
async function crawl() {
  const shape = (/** @type {URL} */ url) => url.pathname.replace(/[0-9a-f-]{36}/, 'RUN') + [...url.searchParams.keys()].join()
  const [open, seen, forms] = [[new URL('/', location.href)], new Map(), new Map()]
  const broken = []
  for (const url of open) {
    const response = await fetch(url, { headers: { accept: 'text/html' } })
    if (!response.ok) broken.push(`${response.status} ${url.pathname}${url.search}`)
    if (!response.headers.get('content-type')?.startsWith('text/html')) continue
    const page = new DOMParser().parseFromString(await response.text(), 'text/html')
    for (const link of page.querySelectorAll('a[href]')) {
      const next = new URL(link.getAttribute('href') ?? '', url)
      next.hash = ''
      const alike = seen.get(shape(next)) ?? new Set()
      if (next.origin !== url.origin || alike.size >= 4 || alike.has(next.href)) continue
      seen.set(shape(next), alike.add(next.href))
      open.push(next)
    }
    for (const form of [...page.forms].filter(it => it.matches('#main [method=post]'))) {
      for (const button of [...form.querySelectorAll('button')].filter(it => !it.disabled && it.type === 'submit')) {
        const action = new URL(button.getAttribute('formaction') ?? form.getAttribute('action') ?? '', url)
        const body = new URLSearchParams(/** @type {any} */ (new FormData(form, button))).toString()
        forms.set(action.href + form.id, { path: action.pathname, url: action.href, body })
      }
    }
  }
  return { pages: open.length, broken, forms: [...forms.values()] }
}

Object.assign(window, { crawl })
