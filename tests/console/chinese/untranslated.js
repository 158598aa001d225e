// @ts-check
// Functions that the tests of the Chinese console load into every page.
{
  /** Code, logs, identifiers, and text that declares its own language. */
  const VERBATIM = 'code, pre, kbd, noscript, .log, .id, .changes, [translate=no], body [lang]'
  const ATTRIBUTES = ['title', 'aria-label', 'placeholder', 'alt', 'data-name', 'data-empty']
  /** Names that Chinese text keeps. */
  const NAMES = `Quorate Worker Webhook Shell Python Docker Podman Kubernetes Spark Pod OpenSSH Landlock cgroup cron
    API ASCII CA CPU CSV DAG GET HTTP IANA ID JAR JDBC JSON LDAP PID SQL SSH TLS URL UTC UTF YAML YARN KiB MiB GiB TiB
    DolphinScheduler MySQL PostgreSQL dbt Enter Escape Delete Shift`.split(/\s+/)
  /** The first namespace, and the name and label of the test server's worker. */
  const SERVER_DATA = ['default', 'dev', 'disk', 'ssd']
  /** Code in backticks, URLs, accounts, ids, time zones, and the values that a field suggests. */
  const VALUES = /`[^`]*`|\w+:[/:]\S+|\b(user|group):|\b[\da-f-]{8,}\b|Asia\/Shanghai|(默认值：|示例：|默认（).*/gs

  /** Code in text that cannot mark it, such as a tooltip. */
  const CODE = /spark-submit|设置 shell|quorate template|templates\/NAME\.yaml|(vars\.|environment: |calendar: )NAME/g

  /** Lists the English names of objects that the product created: in a new workflow, and the first token. */
  const generatedNames = () => [...document.querySelectorAll('#canvas .task, #canvas-form .pair > label, #token-admin .name')]
    .map(element => (element.ariaLabel ?? element.textContent ?? '').split(',')[0])

  /** @param {Element} element @returns {string[]} */
  const texts = element => element.matches(VERBATIM) ? [] : [
    ...ATTRIBUTES.map(name => element.getAttribute(name) ?? ''),
    ...[...element.matches('textarea') ? [] : element.childNodes].flatMap(node => node instanceof Element ? texts(node) : node.textContent ?? ''),
  ]

  /** Lists the texts of the page that have an English word or unit, or an unfilled placeholder. */
  const untranslated = () => {
    const allowed = new Set([...NAMES, ...SERVER_DATA, ...generatedNames()])
    return texts(document.documentElement).filter(text =>
      text.replace(VALUES, '').replace(CODE, '').match(/[A-Za-z]{2,}|\d[smhd]\b/g)?.some(word => !allowed.has(word)))
  }

  /** Opens every section of the editor's form. */
  const openFields = () => {
    for (const details of document.querySelectorAll('#canvas-form details')) {
      details.setAttribute('open', '')
      details.dispatchEvent(new Event('toggle'))
    }
  }

  /** Submits a form without the browser's own checks. @param {string} css @param {Record<string, string>} values */
  const submitWith = (css, values) => {
    const form = /** @type {HTMLFormElement} */ (document.querySelector(`main form${css}`))
    form.addEventListener('formdata', ({ formData }) => Object.entries(values).forEach(([name, value]) => formData.set(name, value)))
    document.body.dataset.left = ''
    form.submit()
  }

  Object.assign(window, { untranslated, openFields, submitWith })
}
