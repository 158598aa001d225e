// Writes new values as YAML. Existing text never passes through here.
import { isCollection, parseTree, toJson } from './source.js'

/** A longer list of scalars gets one line per item. */
const FLOW_LENGTH_MAX = 60
/** Characters that need an escape sequence. */
const UNPRINTABLE = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]|\p{Cs}/u

/**
 * @typedef {object} Style
 * @property {number} step Spaces per level of indentation.
 * @property {boolean} [isJson] Whether the file is JSON, and must stay JSON.
 * @property {string[]} [numerals] Strings to write as numbers.
 * @property {string} [quote] The scalar type of the replaced or neighbouring value.
 */

const escape = character => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
const doubleQuoted = text => JSON.stringify(text).replace(new RegExp(UNPRINTABLE, 'gu'), escape)

function isPlain(text, inFlow) {
  if (/^[-+]?[\d_.]+$|^<<$|^(---|\.\.\.)|\t/.test(text) || inFlow && /[,[\]{}]/.test(text)) return false
  const { contents, errors } = parseTree(inFlow ? `[${text}]` : `- ${text}`)
  const node = contents?.items?.[0]
  return !errors.length && node?.type === 'PLAIN' && node.value === text
}

/** Writes a value on one line. */
export function inline(value, style, inFlow) {
  if (style.numerals?.includes(value)) return value
  if (style.isJson && !(style.numerals?.length && isCollection(value))) return JSON.stringify(toJson(value))
  if (Array.isArray(value)) return `[${value.map(item => inline(item, style, true)).join(', ')}]`
  if (value instanceof Map) return `{${[...value].map(([key, child]) => flowPair(key, child, style)).join(', ')}}`
  if (typeof value !== 'string') return String(value)
  if (style.quote === 'QUOTE_DOUBLE' || value.includes('\n') || UNPRINTABLE.test(value)) return doubleQuoted(value)
  if (style.quote !== 'QUOTE_SINGLE' && isPlain(value, inFlow)) return value
  const prefersSingle = style.quote === 'QUOTE_SINGLE' || /["\\]/.test(value) && !value.includes("'")
  return prefersSingle ? `'${value.replaceAll("'", "''")}'` : doubleQuoted(value)
}

const keyText = (key, style) => inline(key, { ...style, quote: undefined, numerals: [] }, true)
export const flowPair = (key, value, style) => `${keyText(key, style)}: ${inline(value, style, true)}`

/** Whether a `|` block can hold the string without depending on the blank lines around it. */
const fitsLiteral = text => /\S/.test(text) && !UNPRINTABLE.test(text) && !/^\s*\n|\n\s*\n$|\n[ \t]+$|^\t/.test(text)

/**
 * Writes the value of a block entry whose key or dash is in column `column`. `head` follows the
 * colon or dash. `body` holds the following lines, each with a line break in front.
 */
export function block(value, style, column, isItem) {
  const inner = column + (isItem ? 2 : style.step)
  const lines = texts => texts.map(text => `\n${text && ' '.repeat(inner)}${text}`).join('')
  const wantsLiteral = typeof value === 'string' && (value.includes('\n') || style.quote?.startsWith('BLOCK'))
  if (wantsLiteral && fitsLiteral(value)) {
    const head = `|${value.startsWith(' ') ? inner - column : ''}${value.endsWith('\n') ? '' : '-'}`
    return { head, body: lines(value.replace(/\n$/, '').split('\n')) }
  }
  if (fitsLine(value, style)) return { head: inline(value, style, false), body: '' }
  const entries = Array.isArray(value)
    ? value.map(item => blockItem(item, style, inner))
    : [...value].map(([key, child]) => blockPair(key, child, style, inner))
  const text = lines(entries)
  if (!isItem) return { head: '', body: text }
  const [head, ...rest] = text.trimStart().split('\n')
  return { head, body: rest.map(line => `\n${line}`).join('') }
}

function fitsLine(value, style) {
  if (value instanceof Map) return !value.size
  if (!Array.isArray(value)) return true
  const isSimple = item => !isCollection(item) && !String(item).includes('\n')
  return value.every(isSimple) && inline(value, style, false).length <= FLOW_LENGTH_MAX
}

const joined = (start, { head, body }) => `${start}${head && ' '}${head}${body}`
/** These two write an entry from its first character; the caller indents the first line. */
export const blockPair = (key, value, style, column) => joined(`${keyText(key, style)}:`, block(value, style, column, false))
export const blockItem = (value, style, column) => joined('-', block(value, style, column, true))

/** Writes a whole document. */
export function format(value, style = { step: 2 }) {
  if (!isCollection(value) || fitsLine(value, style)) return `${inline(value, style, false)}\n`
  return `${block(value, style, -style.step, false).body.slice(1)}\n`
}
