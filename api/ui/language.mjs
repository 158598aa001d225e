// @ts-check
// Translates the text of scripts. English pages load no catalog.
const tag = globalThis.document?.documentElement.lang ?? 'en'

/** @type {Record<string, Record<string, string> | undefined>} */
export const catalog = tag === 'en' ? {}
  : await fetch(new URL(`messages/${tag}.json`, import.meta.url)).then(response => response.json()).catch(() => ({}))

/** The values follow the order of the English placeholders. @param {string} key @param {unknown[]} values */
export function t(key, ...values) {
  const names = [...key.match(/\{\w+\}/g) ?? []]
  const text = catalog.messages?.[key] ?? key.replace(/^\w+\|/, '')
  return text.replace(/\{\w+\}/g, name => `${values[names.indexOf(name)] ?? name}`)
}
