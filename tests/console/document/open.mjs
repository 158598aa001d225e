// Opens a workflow as the editor page does, but without a view.
import { WorkflowDocument } from '../../../api/ui/editor/document.js'
import { EditorState, history } from '../../../api/ui/editor/vendor.js'

export function open(text) {
  const pane = {
    state: EditorState.create({ doc: text, extensions: history() }),
    dispatch: transaction => { pane.state = transaction.state },
  }
  const type = insert => pane.dispatch(pane.state.update({ changes: { from: pane.state.doc.length, insert }, userEvent: 'input.type' }))
  return Object.assign(new WorkflowDocument(pane), { type })
}
