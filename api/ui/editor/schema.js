// @ts-check
// Reads the parts of JSON Schema that the form needs. The server validates the values.
import { catalog } from '../language.mjs'

/** @typedef {any} Schema */
/**
 * The forms that a value may take. `scalars` is empty if it cannot be a string, number or boolean.
 * @typedef {{ scalars: Schema[], list?: Schema, object?: Schema }} Shapes
 */

const SCALAR_TYPES = ['string', 'number', 'integer', 'boolean']

/** Merges `$ref` and `allOf` into a schema. Its own keywords win. @param {Schema} root @param {Schema} schema @returns {Schema} */
export function resolve(root, schema) {
  const { $ref, allOf = [], ...own } = typeof schema === 'object' ? schema : {}
  const target = $ref?.split('/').slice(1).reduce((/** @type {Schema} */ parent, /** @type {string} */ key) => parent[key], root)
  const parts = [...target ? [target] : [], ...allOf].map(part => resolve(root, part))
  return Object.assign({}, ...parts.reverse(), own, $ref === '#/$defs/task/properties/id' && { isTaskId: true })
}

/** @param {any} value */
export const typeOf = value => Array.isArray(value) ? 'array' : value === null ? 'null' : typeof value

/** Lists the alternatives of a schema, each with a single `type`. @param {Schema} root @param {Schema} schema @returns {Schema[]} */
function alternatives(root, schema) {
  const resolved = resolve(root, schema)
  if (resolved.anyOf && !resolved.type) return resolved.anyOf.flatMap((/** @type {Schema} */ one) => alternatives(root, one))
  const values = 'const' in resolved ? [resolved.const] : resolved.enum
  const types = resolved.type ?? (values ? typeOf(values[0]) : [...SCALAR_TYPES, 'array', 'object'])
  return [types].flat().map(type => ({ ...resolved, type, enum: values }))
}

/** @param {Schema} root @param {Schema} schema @returns {Shapes} */
export function shapesOf(root, schema) {
  const all = alternatives(root, schema)
  return {
    scalars: all.filter(({ type }) => SCALAR_TYPES.includes(type)),
    list: all.find(({ type }) => type === 'array'),
    object: all.find(({ type }) => type === 'object'),
  }
}

/** The keys that select a task's kind. @param {Schema} root @returns {string[]} */
export const kindsOf = root => root.$defs.task.oneOf.map((/** @type {Schema} */ { required }) => required[0])

/** The schema of a task of one kind, without the keys that do not apply to it. @param {Schema} root @param {string | null} kind */
export function taskSchema(root, kind) {
  const { task } = root.$defs
  const variant = task.oneOf[kindsOf(root).indexOf(kind ?? '')]
  if (!variant) return task
  const excluded = { ...resolve(root, { $ref: variant.$ref }).properties, ...variant.properties }
  const applies = (/** @type {string} */ key) => key === kind
    || excluded[key] !== false && !kindsOf(root).includes(key) && (task.dependentRequired[key]?.includes(kind) ?? true)
  return { type: 'object', required: ['id', kind], properties: Object.fromEntries(Object.entries(task.properties).filter(([key]) => applies(key))) }
}

/** Sets of keys of which an object must have exactly one. @param {Schema} object @returns {string[][]} */
export const choicesOf = object => (object.oneOf ?? []).map((/** @type {Schema} */ { required }) => required)

/**
 * The key that a shorthand stands for: `retry: 3` is `retry: {limit: 3}`.
 * @param {Schema} root @param {Schema} object @param {any} value @returns {string | undefined}
 */
export function shorthandKey(root, object, value) {
  const keys = Object.keys(object.properties ?? {})
  if (keys.includes('default')) return 'default'
  const accepts = (/** @type {Schema} */ { type, pattern }) =>
    type.replace('integer', 'number') === typeOf(value) && (!pattern || new RegExp(pattern, 'u').test(value))
  const choices = choicesOf(object).flat()
  const match = (choices.length ? choices : keys).find(key => alternatives(root, object.properties[key]).some(accepts))
  return object.required?.[0] ?? match ?? choices[0]
}

/** Translates a description, sentence by sentence. @param {string} description */
export const explain = description => description?.split(/(?<=\.) /).map(sentence => catalog.descriptions?.[sentence] ?? sentence).join(' ').replaceAll('。 ', '。')
