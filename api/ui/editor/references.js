// Renames or removes the references to a task in a workflow's data.
import { branchesOf, canonical, field, isSequential, listOf, resolver, spelling, tasksOf } from './model.js'
import { isCollection } from './source.js'
import { CONDITIONS, FREE_FORM } from './tables.js'

/**
 * Converts each item of a value that is one item or a list. `convert` returns `undefined` to drop
 * the item. If no item is left, the key is removed, unless `keepsKey` is set.
 */
export function editItems(map, key, convert, keepsKey) {
  const old = map.get(key) ?? null
  if (!listOf(old).length) return
  const items = listOf(old).map(convert).filter(item => item !== undefined)
  if (items.length || keepsKey) map.set(key, Array.isArray(old) || !items.length ? items : items[0])
  else map.delete(key)
}

/** Points `needs`, switches, inputs, rules and `allow_overrides` at `newId`, or drops them without one. */
export function retarget(data, id, newId) {
  const tasks = tasksOf(data)
  const resolve = resolver(tasks)
  const names = value => !isCollection(value) && String(value) === id
  const convert = value => names(value) ? newId : value
  const convertInput = input => {
    const key = spelling(input, 'task')
    if (key === undefined) return convert(input)
    return names(input.get(key)) ? newId && input.set(key, newId) : input
  }
  // A reference by display name survives a rename.
  const convertNeed = value => newId === undefined && resolve(value) === id ? undefined : convert(value)
  const hooks = field(data, 'hooks') instanceof Map ? [...field(data, 'hooks').values()].flat() : []
  for (const fields of [...tasks.filter(task => task.slot !== null).map(task => task.fields), ...hooks]) {
    if (!(fields instanceof Map)) continue
    // Without the key, a sequential workflow would add a dependency on the previous task.
    editItems(fields, spelling(fields, 'needs'), convertNeed, isSequential(data))
    editItems(fields, spelling(fields, 'inputs'), convertInput)
    for (const [arm, key] of branchesOf(fields)) editItems(arm, key, convert, true)
    for (const key of ['may_skip', 'teardown_of']) editItems(fields, spelling(fields, key), convert)
    const loop = field(fields, 'for_each')
    if (loop instanceof Map) editItems(loop, spelling(loop, 'paired_with'), convert)
    for (const entry of listOf(field(fields, 'requires'))) if (entry instanceof Map) editItems(entry, spelling(entry, 'tasks'), convert, true)
  }
  editItems(data, spelling(data, 'result_from'), convert)
  editItems(data, spelling(data, 'allow_overrides'), input => input === `tasks.${id}` ? newId && `tasks.${newId}` : input)
}

const STRING = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`
const BLOCKS = new RegExp(String.raw`\$\{\{#.*?#\}\}|\$\{\{(?:${STRING}|[^"'])*?\}\}|\$\{%(?:${STRING}|[^"'])*?%\}`, 'gsu')
const NAME = String.raw`[\p{L}\p{M}\p{N}_]`
/** Strings are matched too, so that their content is skipped. */
const REFERENCES = new RegExp(String.raw`${STRING}|(?<!${NAME}|\.)tasks(?:\s*\.\s*(${NAME}+)|\s*\[\s*(?:"([^"]*)"|'([^']*)')\s*\])`, 'gsu')

function renameInExpression(text, id, newId) {
  return text.replace(REFERENCES, (match, dotted, double, single) => {
    if ((dotted ?? double ?? single) !== id) return match
    if (dotted && !/^[\p{L}_][\p{L}\p{M}\p{N}_]*$/u.test(newId)) return `tasks["${newId}"]`
    const at = match.lastIndexOf(id)
    return match.slice(0, at) + newId + match.slice(at + id.length)
  })
}

/** Renames `tasks.ID` and `tasks["ID"]` in every template and condition. */
export function renameInTemplates(data, id, newId) {
  const tasks = new Set(tasksOf(data).map(task => task.fields))
  const walk = (parent, isFree) => {
    for (const [key, value] of parent.entries()) {
      // The key of a task in a mapping of tasks is its id, and may be any word.
      const name = typeof key === 'string' && !tasks.has(value) ? canonical(key) : ''
      // Only `origin.tasks` is free-form, not the workflow's own `tasks`.
      if (isCollection(value)) walk(value, isFree || FREE_FORM.includes(name) && !(parent === data && name === 'tasks'))
      if (typeof value !== 'string' || !value.includes(id)) continue
      const isBare = !isFree && CONDITIONS.includes(name) && !/\$\{[{%]/.test(value)
      const renamed = isBare
        ? renameInExpression(value, id, newId)
        : value.replace(BLOCKS, block => block.startsWith('${{#') ? block : renameInExpression(block, id, newId))
      if (parent instanceof Map) parent.set(key, renamed)
      else parent[key] = renamed
    }
  }
  walk(data, false)
}
