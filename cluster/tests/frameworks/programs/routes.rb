Rails.application.routes.draw do
  get "up" => "rails/health#show"
  root to: ->(_) { [200, {}, [ENV.fetch("SECRET")]] }
  get "api/scheme" => ->(env) { [200, {}, [ActionDispatch::Request.new(env).scheme]] }
  get "fail" => ->(_) { raise "planned failure" }
end
