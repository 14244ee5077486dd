Rails.application.routes.draw do
  get "up" => "rails/health#show"
  root to: ->(_) { [200, {}, [ENV.fetch("SECRET")]] }
  get "fail" => ->(_) { raise "planned failure" }
end
