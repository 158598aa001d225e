// Parses YAML into a syntax tree with source ranges, and into the data that the server reads.
//
// In the data, a mapping is a `Map`, because an object would reorder keys such as `1`. Aliases and
// merge keys are expanded. Lines end in LF: the server restores CRLF when it saves.
import { t } from '../language.mjs'
import { isAlias, isMap, isScalar, isSeq, parseDocument } from './vendor.js'

/** The server's limits for a document with its aliases expanded. */
const NODES_MAX = 250_000
const DEPTH_MAX = 64
/** Parsing a longer text after each keystroke would freeze the page. */
const LENGTH_MAX = 500_000

/** A refused edit. The message is meant for the user. */
export class EditError extends Error {}

/** Parses as much as possible. The errors are in `errors`. */
export const parseTree = text =>
  parseDocument(text, { keepSourceTokens: true, prettyErrors: false, schema: 'core', merge: false, uniqueKeys: false })

/** Returns the text, its root node and its data, or throws an `EditError`. */
export function parse(text) {
  if (text.length > LENGTH_MAX) throw new EditError(t('The file has more than {limit} characters, so it can only be edited as text.', LENGTH_MAX.toLocaleString('en')))
  const { contents: root, errors: [error] } = parseTree(text)
  if (error) {
    const reason = error.code === 'MULTIPLE_DOCS' ? t('The file contains a second document') : t(error.message)
    throw syntaxError(text, error.pos[0], reason)
  }
  return { text, root, data: read(text, root) }
}

const syntaxError = (text, at, reason) =>
  new EditError(t('Fix the YAML error on line {line} first: {reason}.', text.slice(0, at).split('\n').length, reason))

export const keyOf = pair => isScalar(pair.key) ? pair.key.source ?? '' : ''
export const isMergeKey = pair => keyOf(pair) === '<<' && pair.key.type === 'PLAIN'

function read(text, root) {
  const anchors = new Map()
  let nodes = 0
  const count = (node, depth) => {
    if (++nodes > NODES_MAX || depth > DEPTH_MAX) throw syntaxError(text, node.range[0], t('The document is too large or too deeply nested'))
  }
  const expand = (value, alias, depth) => {
    count(alias, depth)
    return mapChildren(value, child => expand(child, alias, depth + 1))
  }
  const mapping = (node, depth) => {
    const [own, merged] = [new Map(), []]
    for (const pair of node.items) {
      const at = (pair.key ?? node).range[0]
      if (!isScalar(pair.key)) throw syntaxError(text, at, t('A key must be a string'))
      if (own.has(keyOf(pair))) throw syntaxError(text, at, t('The key "{key}" appears twice', keyOf(pair)))
      const value = valueOf(pair.value, depth + 1)
      if (!isMergeKey(pair)) own.set(keyOf(pair), value)
      else if ([value].flat().every(one => one instanceof Map)) merged.push(...[value].flat())
      else throw syntaxError(text, at, t('The merge key needs a mapping or a list of mappings'))
    }
    for (const [key, value] of merged.flatMap(one => [...one])) if (!own.has(key)) own.set(key, value)
    return own
  }
  const valueOf = (node, depth) => {
    if (!node) return null
    count(node, depth)
    if (isAlias(node)) {
      if (!anchors.has(node.source)) throw syntaxError(text, node.range[0], t('The anchor "{source}" is not defined', node.source))
      return expand(anchors.get(node.source), node, depth)
    }
    const value = isMap(node) ? mapping(node, depth)
      : isSeq(node) ? node.items.map(item => valueOf(item, depth + 1))
      : scalarValue(node)
    if (node.anchor) anchors.set(node.anchor, value)
    return value
  }
  return valueOf(root, 0)
}

/** A number such as `007` or `1.10` stays a string, because it may be an id or a version. */
function scalarValue({ value, source }) {
  if (value === null || typeof value === 'boolean') return value
  return Number.isFinite(value) && String(value) === source ? value : source
}

export const isCollection = value => value instanceof Map || Array.isArray(value)

/** Copies one level of a collection. A scalar is returned as it is. */
export function mapChildren(value, convert) {
  if (value instanceof Map) return new Map([...value].map(([key, child]) => [key, convert(child)]))
  return Array.isArray(value) ? value.map(child => convert(child)) : value
}

/** Compares data. The order of keys does not matter. A number in `one` may be one of `numerals` in `other`. */
export function isEqual(one, other, numerals) {
  if (one instanceof Map && other instanceof Map) {
    return one.size === other.size && [...one].every(([key, value]) => other.has(key) && isEqual(value, other.get(key), numerals))
  }
  if (Array.isArray(one) && Array.isArray(other)) return one.length === other.length && one.every((item, at) => isEqual(item, other[at], numerals))
  return one === other || typeof one === 'number' && String(one) === other && !!numerals?.has(other)
}

export function toJson(value) {
  const copy = mapChildren(value, toJson)
  return copy instanceof Map ? Object.fromEntries(copy) : copy
}

export function fromJson(value) {
  if (Array.isArray(value)) return value.map(fromJson)
  if (typeof value === 'number' && !Number.isFinite(value)) throw new EditError(t('{value} is not a valid number.', value))
  if (value === null || typeof value !== 'object') return value ?? null
  return new Map(Object.entries(value).filter(([, child]) => child !== undefined).map(([key, child]) => [key, fromJson(child)]))
}
