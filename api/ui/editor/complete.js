// Completion of keys and values from the workflow's JSON Schema, and of task ids.
import { explain } from './schema.js'
import { canonical } from './model.js'
import { keyOf, parseTree } from './source.js'
import { isMap, isScalar, isSeq } from './vendor.js'

/** Stands in for the word at the cursor, so that the parser shows where the cursor is. */
const MARK = 'CURSOR_7c1e'
/** Each completion parses the file up to three times, which would delay typing in a longer one. */
const LENGTH_MAX = 100_000
const WORD = /[\p{L}\p{M}\p{N}_-]*/u

/** Finds the mark. Returns the path to it, and the mapping if the mark is one of its keys. */
function locate(node, path = []) {
  if (isScalar(node)) return node.source === MARK ? { path } : null
  for (const [at, item] of (node?.items ?? []).entries()) {
    if (isMap(node) && keyOf(item) === MARK) return { path, map: node }
    const found = isSeq(node) ? locate(item, [...path, at]) : locate(item.value, [...path, keyOf(item)])
    if (found) return found
  }
  return null
}

/** Lists a schema and all the alternatives that it refers to. */
function alternatives(root, schema) {
  if (typeof schema !== 'object') return []
  const target = schema.$ref?.split('/').slice(1).reduce((parent, key) => parent[key], root)
  return [schema, ...[target, ...schema.anyOf ?? []].flatMap(other => alternatives(root, other))]
}

function schemasAt(root, path) {
  const child = ({ properties = {}, additionalProperties, items }, step) => {
    if (typeof step === 'number') return items
    const key = [step, canonical(step)].find(name => Object.hasOwn(properties, name))
    // `tasks` may also be a mapping by id.
    return key ? properties[key] : items === root.properties.tasks.items ? items : additionalProperties
  }
  return path.reduce((schemas, step) => schemas.flatMap(schema => alternatives(root, child(schema, step))), [root])
}

function keyOptions(root, { path, map }, hasColon) {
  const present = new Set(map.items.map(pair => canonical(keyOf(pair))))
  const schemas = schemasAt(root, path)
  // The keys of a `oneOf` exclude each other: a task has one action.
  const choice = schemas.flatMap(schema => schema.oneOf ?? []).filter(({ required }) => required?.length === 1)
  const chosen = choice.find(({ required }) => present.has(required[0]))
  const isExcluded = key => chosen && (chosen.properties?.[key] === false || choice.some(({ required }) => required[0] === key))
  return schemas.flatMap(schema => Object.entries(schema.properties ?? {}))
    .filter(([key, schema]) => schema && !schema.doNotSuggest && !present.has(key) && !isExcluded(key))
    .map(([key, schema]) => ({
      label: key,
      apply: hasColon ? key : `${key}: `,
      type: 'property',
      info: explain(alternatives(root, schema).find(one => one.description)?.description),
    }))
}

function valueOptions(root, { path }, tree, tasks) {
  const schemas = schemasAt(root, path)
  const words = schemas.flatMap(schema => schema.enum ?? (schema.type === 'boolean' ? [true, false] : schema.const ?? []))
  const options = words.map(word => ({ label: String(word), type: 'enum' }))
  const namesTask = schemas.includes(root.$defs.task.properties.id) && canonical(String(path.at(-1))) !== 'id'
  if (!namesTask) return options
  const own = tree.getIn([...path.slice(0, 2), 'id']) ?? (typeof path[1] === 'string' ? path[1] : null)
  const listed = typeof path.at(-1) === 'number' ? tree.getIn(path.slice(0, -1))?.items?.map(item => item.source) ?? [] : []
  const others = tasks.filter(({ id }) => id !== String(own) && !listed.includes(id))
  return [...options, ...others.map(({ id, kind }) => ({ label: id, detail: kind ?? undefined, type: 'variable' }))]
}

/** Returns the options for the word that starts at `from` and ends at `to`. */
export function complete(root, tasks, text, from, to) {
  const [before, after] = [text.slice(0, from), text.slice(to)]
  const hasColon = /^[ \t]*:/.test(after)
  // After a dash, the word may become a key or a list item.
  const mayBeKey = !hasColon && /^ *(- +)*$/.test(before.slice(before.lastIndexOf('\n') + 1))
  const options = (mayBeKey ? [`${MARK}: `, MARK] : [MARK]).flatMap(mark => {
    const tree = parseTree(before + mark + after)
    const found = locate(tree.contents)
    if (!found) return []
    return found.map ? keyOptions(root, found, hasColon) : valueOptions(root, found, tree, tasks)
  })
  return [...new Map(options.map(option => [option.label, option])).values()]
}

/** Returns a completion source for CodeMirror. */
export const completionSource = (root, doc) => context => {
  const { state, pos, explicit } = context
  const { from } = context.matchBefore(new RegExp(`(?!-)${WORD.source}`, 'u')) ?? { from: pos }
  const opensValue = /(:|,) $|\[$/.test(state.sliceDoc(Math.max(0, pos - 2), pos))
  if (from === pos && !explicit && !opensValue || state.doc.length > LENGTH_MAX) return null
  const to = pos + WORD.exec(state.sliceDoc(pos, state.doc.lineAt(pos).to))[0].length
  const options = complete(root, doc.model().tasks, state.doc.toString(), from, to)
  return options.length ? { from, options, validFor: new RegExp(`^${WORD.source}$`, 'u') } : null
}
