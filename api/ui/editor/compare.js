// Line-based comparison and three-way merge of workflow files.
import { t } from '../language.mjs'
import { diffArrays } from './vendor.js'

/** Unchanged lines shown around a change. */
const CONTEXT = 3
/** Files that differ in more lines are treated as replaced entirely, which bounds the work. */
const EDITS_MAX = 2_000

const linesOf = text => text.match(/[^\n]*\n|[^\n]+/g) ?? []

/** Lists the changes as `{ from, to, lines }`: the lines that replace the old lines `from..to`. */
function hunks(before, after) {
  const parts = diffArrays(before, after, { maxEditLength: EDITS_MAX })
  if (!parts) return [{ from: 0, to: before.length, lines: after }]
  const found = []
  let at = 0
  for (const { added, removed, count, value } of parts) {
    if ((added || removed) && found.at(-1)?.to !== at) found.push({ from: at, to: at, lines: [] })
    if (added) found.at(-1).lines = value
    else at += count
    if (removed) found.at(-1).to = at
  }
  return found
}

/** Lists the rows of a diff as `{ kind, number, text }`. A `gap` stands for unchanged lines. */
export function diffRows(oldText, newText) {
  const before = linesOf(oldText)
  const rows = []
  let [at, number] = [0, 1]
  const add = (kind, line) => rows.push({ kind, number: kind === 'removed' ? null : number++, text: line.replace(/\n$/, '') })
  const showUntil = end => { while (at < end) add('same', before[at++]) }
  const all = hunks(before, linesOf(newText))
  for (const [index, { from, to, lines }] of all.entries()) {
    const skipped = from - CONTEXT - at
    if (skipped > 1) {
      rows.push({ kind: 'gap', number: null, text: t('{count} unchanged lines', skipped) })
      at += skipped
      number += skipped
    }
    showUntil(from)
    while (at < to) add('removed', before[at++])
    for (const line of lines) add('added', line)
    showUntil(Math.min(to + CONTEXT, all[index + 1]?.from ?? before.length))
  }
  return rows
}

/** Combines two edits of `baseText`. Returns `null` if they change the same or adjacent lines. */
export function merge(baseText, mine, theirs) {
  const base = linesOf(baseText)
  const all = [mine, theirs].flatMap(text => hunks(base, linesOf(text))).sort((one, other) => one.from - other.from)
  let [merged, previous] = ['', null]
  for (const hunk of all) {
    if (JSON.stringify(hunk) === JSON.stringify(previous)) continue
    if (previous && hunk.from <= previous.to) return null
    merged += base.slice(previous?.to ?? 0, hunk.from).join('') + hunk.lines.join('')
    previous = hunk
  }
  return merged + base.slice(previous?.to ?? 0).join('')
}
