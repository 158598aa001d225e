// Finds the tasks and dependencies in a workflow's data, by the same rules as `api/spec`.
import { isCollection, keyOf, toJson } from './source.js'
import { KINDS, SINGLE_TASK_KEYS, SPELLINGS, TOP_SPELLINGS, UNITS } from './tables.js'

const fold = key => key.replace(/[_-]/g, '').toLowerCase()
export const unitOf = key => UNITS.get(fold(key))
export const canonical = key => SPELLINGS.get(fold(key)) ?? key.replace(/([a-z])([A-Z])/g, '$1_$2').replaceAll('-', '_').toLowerCase()

/** Returns the key as the mapping spells it, or `undefined`. */
export function spelling(map, key, rename = canonical) {
  if (!(map instanceof Map)) return undefined
  return map.has(key) ? key : [...map.keys()].find(written => fold(rename(written)) === fold(key))
}

const canonicalAtTop = key => TOP_SPELLINGS.get(fold(key)) ?? canonical(key)
export const spellingAtTop = (data, key) => spelling(data, key, canonicalAtTop)

export const field = (map, key) => map instanceof Map ? map.get(spelling(map, key)) ?? null : null
export const isId = text => /^[\p{L}\p{N}_][\p{L}\p{M}\p{N}._-]{0,127}$/u.test(text)
export const listOf = value => value === null ? [] : [value].flat()
const textOf = value => value === null || isCollection(value) ? null : String(value)

function idOf(fields) {
  const [id, name] = [textOf(field(fields, 'id')), textOf(field(fields, 'name'))]
  if (id !== null || name === null) return id
  if (isId(name) && /^[\w-]+$/.test(name)) return name
  return [...name.trim()].slice(0, 32).map(character => /[a-z\d]/i.test(character) ? character.toLowerCase() : '_').join('')
}

/** Lists the tasks as `{ id, fields, slot }`. `slot` is the index or key under `tasks`. */
export function tasksOf(data) {
  const tasks = field(data, 'tasks')
  if (tasks === null && field(data, 'run') !== null) return [{ id: 'main', fields: data, slot: null }]
  if (!isCollection(tasks)) return []
  const all = [...tasks.entries()].map(([slot, fields]) => ({ id: tasks instanceof Map ? slot : idOf(fields), fields, slot }))
  return all.filter(({ id, fields }) => id && fields instanceof Map)
}

/** Returns a function from an entry of `needs`, which may also be a task's `name`, to its id. */
export function resolver(tasks) {
  const ids = new Set(tasks.map(task => task.id))
  const titles = new Map()
  for (const { id, fields } of tasks) {
    const title = textOf(field(fields, 'name'))
    if (title !== null) titles.set(title, titles.has(title) ? null : id)
  }
  return value => ids.has(textOf(value)) ? textOf(value) : titles.get(textOf(value)) ?? null
}

/** Lists the places that name a switch's targets, each as a mapping and a key. */
export const branchesOf = fields => listOf(field(fields, 'switch'))
  .flatMap(arm => ['then', 'else'].map(key => [arm, spelling(arm, key)]))
  .filter(([, key]) => key !== undefined)

export const isSequential = data => field(data, 'order') === 'sequential'
export const declaredRule = (data, fields) => field(fields, 'trigger_rule') ?? field(field(data, 'defaults'), 'trigger_rule')

/** Whether a task runs only if its upstream tasks did not fail. */
function followsSuccess(data, { fields, isJoin }) {
  const rule = declaredRule(data, fields)
  if (rule !== null) return rule === 'all_success' || rule === 'none_failed_min_one_success'
  const handlesFailure = /\b(failure|always)\s*\(|\.state\b(?!\s*==\s*["'](succeeded|skipped)["'])/
  return isJoin || !handlesFailure.test(textOf(field(fields, 'when')) ?? '')
}

/**
 * Lists each task once, with `upstream`: a map from ids to the origin of the dependency.
 * `isJoin` marks a task that `order: sequential` places after the branches of a switch.
 */
export function graphOf(data) {
  const byId = new Map()
  for (const task of tasksOf(data)) if (!byId.has(task.id)) byId.set(task.id, { ...task, at: byId.size, upstream: new Map() })
  const tasks = [...byId.values()]
  const resolve = resolver(tasks)
  for (const task of tasks) {
    for (const id of listOf(field(task.fields, 'needs')).map(resolve)) if (id !== null) task.upstream.set(id, 'needs')
  }
  for (const task of tasks) {
    task.targets = branchesOf(task.fields).flatMap(([arm, key]) => listOf(arm.get(key))).map(id => byId.get(textOf(id))).filter(Boolean)
    for (const target of task.targets) {
      target.upstream.set(task.id, 'switch')
      target.chooser = task
    }
  }
  if (isSequential(data)) addSequence(data, tasks)
  return tasks
}

function addSequence(data, tasks) {
  // The tasks that a task with `needs` has bypassed, and those that wait for a task further down.
  const [bypassed, deferred] = [new Set(), new Set()]
  const places = new Map(tasks.map(({ id, at }) => [id, at]))
  for (const task of tasks) {
    const [named, last] = [[...task.upstream.keys()], tasks[task.at - 1]]
    const hasNeeds = field(task.fields, 'needs') !== null
    if (named.some(id => places.get(id) > task.at || deferred.has(id))) deferred.add(task.id)
    if (last && hasNeeds && !task.chooser && !deferred.has(last.id)) bypassed.add(last.id)
    named.forEach(id => bypassed.delete(id))
    if (!last || hasNeeds || task.chooser) continue
    // Find the outermost switch whose branches all end just before this task.
    const isFinished = ({ at, targets }) => targets.every(target => at < target.at && target.at < task.at)
    let finished = null
    for (let next = last.chooser; next && isFinished(next); next = next.chooser) finished = next
    task.isJoin = !!finished
    for (const { id } of finished ? branchEnds(data, tasks.slice(finished.at, task.at)) : [last]) task.upstream.set(id, 'order')
    bypassed.forEach(id => task.upstream.set(id, 'order'))
    bypassed.clear()
  }
}

/** Returns a switch and the last task of each branch. A failure handler does not extend a branch. */
function branchEnds(data, [chooser, ...rest]) {
  const [behind, followed] = [new Set([chooser.id]), new Set()]
  for (const task of rest) {
    const upstream = [...task.upstream.keys()]
    if (upstream.some(id => behind.has(id))) behind.add(task.id)
    if (followsSuccess(data, task)) upstream.forEach(id => followed.add(id))
  }
  return [chooser, ...rest.filter(({ id }) => behind.has(id) && !followed.has(id))]
}

/** Returns the shortest cycle that making `to` depend on `from` would close, or `null`. */
export function findCycle(tasks, from, to) {
  const needs = new Map(tasks.map(task => [task.id, task.needs]))
  const next = new Map([[from, null]])
  for (const id of next.keys()) {
    if (id !== to) {
      for (const upstream of needs.get(id) ?? []) if (!next.has(upstream)) next.set(upstream, id)
      continue
    }
    const cycle = [from]
    for (let step = to; step !== null; step = next.get(step)) cycle.push(step)
    return cycle
  }
  return null
}

const jsonEntry = (key, value, rename) => [rename(key), unitOf(key) && typeof value === 'number' ? value + unitOf(key) : toJson(value)]

/** The range of a list item or of a key with its value. */
function rangeOfItem(text, item) {
  const [first, last] = item.key ? [item.key, item.value ?? item.key] : [item, item]
  return [first.range[0], first.range[0] + text.slice(first.range[0], last.range[1]).trimEnd().length]
}

/** A task's fields as JSON, under the key names of the schema. */
function dataOf({ id, fields, slot }) {
  const entries = [...fields].map(([key, value]) => jsonEntry(key, value, canonical))
  return { id, ...Object.fromEntries(entries.filter(([key]) => key !== 'id' && (slot !== null || SINGLE_TASK_KEYS.includes(key)))) }
}

/** Builds the model that the canvas draws. `range` is the task's place in the text. */
export function modelOf({ text, root, data }) {
  const pairOf = key => root?.items?.find(pair => keyOf(pair) === spelling(data, key))
  const list = pairOf('tasks')?.value
  const nodes = new Map(list?.items?.map((item, at) => [item.key ? keyOf(item) : at, item]))
  const graph = graphOf(data)
  let [line, counted] = [1, 0]
  const tasks = graph.map(task => {
    const node = task.slot === null ? pairOf('run') : nodes.get(task.slot) ?? list
    const [from, to] = node ? rangeOfItem(text, node) : [0, 0]
    for (; counted < from; counted++) if (text[counted] === '\n') line++
    const data = dataOf(task)
    return { id: task.id, kind: Object.keys(KINDS).find(kind => kind in data) ?? null, data, needs: [...task.upstream.keys()], line, range: [from, to] }
  })
  const edges = graph.flatMap(({ id, upstream }) => [...upstream].map(([from, via]) => ({ from, to: id, via })))
  const top = data instanceof Map ? Object.fromEntries([...data].map(([key, value]) => jsonEntry(key, value, canonicalAtTop))) : {}
  return { error: null, sequential: isSequential(data), data: top, tasks, edges }
}

/** Returns the range of the key or item at `path` in a task, or else of its nearest parent. */
export function rangeOf({ text, root, data }, id, path) {
  const task = tasksOf(data).find(task => task.id === id)
  const slot = task?.slot ?? null
  if (id !== null && !task) return null
  const steps = slot === null ? [...path] : [spelling(data, 'tasks'), slot, ...path]
  // The first step in the task or the workflow may have another spelling.
  if (path.length) steps[steps.length - path.length] = slot === null ? spellingAtTop(data, path[0]) : spelling(task.fields, path[0])
  let [node, range] = [root, null]
  for (const step of steps) {
    const item = node?.items?.find((item, at) => item.key ? keyOf(item) === step : at === step)
    if (!item) break
    range = rangeOfItem(text, item)
    node = item.key ? item.value : item
  }
  return range
}
