// Shows the OpenAPI document. Loaded after Swagger UI, which is not a module.
const { theme } = document.documentElement.dataset
const night = matchMedia('(prefers-color-scheme: dark)')
const dress = () => document.documentElement.classList.toggle('dark-mode', theme ? theme === 'dark' : night.matches)
night.addEventListener('change', dress)
dress()
SwaggerUIBundle({
  url: new URL('v1/openapi.json', location.href).href,
  domNode: document.getElementById('docs'),
  deepLinking: true,
  defaultModelsExpandDepth: 0,
  displayRequestDuration: true,
  // The validator would call an external service.
  validatorUrl: null,
})
