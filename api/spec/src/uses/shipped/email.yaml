kind: template
description: Send an email, with a result as a table or an attachment
inputs:
  to: {type: list, description: The recipients. One string may hold several with commas.}
  cc: {type: list, required: false, description: The recipients of a copy.}
  bcc: {type: list, required: false, description: The recipients of a hidden copy.}
  reply_to: {type: list, required: false, description: The addresses for replies.}
  from: {type: string, required: false, description: The sender. By default that of the connection.}
  subject: {type: string, description: The subject., max_length: 500}
  body: {type: string, required: false, description: Plain text above the table.}
  rows: {type: list, required: false, description: The result as a list of maps or of lists.}
  csv: {type: string, required: false, description: The result as a CSV file with a header.}
  columns: {type: list, required: false, description: The columns to send and their order.}
  numbers: {type: list, required: false, description: Text columns to send as numbers.}
  decimal: {type: string, enum: [".", ","], required: false, description: Decimal mark of those columns in `csv`.}
  format:
    type: string
    default: table
    description: The place of the result. A table that is too long is also attached.
    enum: [table, attachment, both]
  table_rows: {type: int, default: 200, description: The most rows in the table., min: 1, max: 10000}
  filename:
    type: string
    default: result.xlsx
    description: The name of the attached result. It ends with .xlsx or .csv.
    pattern: '[\s\S]+[.](xlsx|csv|XLSX|CSV)'
    max_length: 200
  if_empty:
    type: string
    default: send
    description: The action for a result without rows.
    enum: [send, skip, fail]
  attach: {type: list, required: false, description: More files to attach.}
  verbatim: {type: bool, default: true, description: With false the CSV files in `attach` are prepared for Excel.}
  encoding: {type: string, required: false, description: The encoding of CSV files. By default UTF-8.}
  delimiter:
    type: string
    description: The delimiter of CSV files. By default it is taken from the header.
    required: false
    enum: [",", ";", "|", tab]
outputs:
  sent: Whether the mail was sent.
  rows: The number of rows in the result.
builtin: email
